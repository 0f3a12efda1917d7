package install

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

//test:lane test-recovery
func TestAddressFaults(t *testing.T) { newAddressSite(t, false).testFaults(t) }

//test:lane test-consul
func TestAddressFaultsWithConsul(t *testing.T) { newAddressSite(t, true).testFaults(t) }

// Each step starts its own VMs.
func (s addressSite) testFaults(t *testing.T) {
	s.step(t, "drains", func(t *testing.T) { s.testDrains(t, 3) })
	s.step(t, "page", s.testAddressPage)
	s.step(t, "kills", s.testKills)
	s.step(t, "lost client", s.testLostClient)
	s.step(t, "restore", s.testRestoredAddress)
}

// records returns a command that counts the addresses in the store.
func (s addressSite) records() string {
	if s.options.NoConsul {
		return "kubectl -n netbridge-records get configmaps | grep '^vms.10' | wc -l"
	}
	return "consul kv get -keys netbridge/v1/default/vms/ | grep /10 | wc -l"
}

func waitsFor(name string) string {
	return "kubectl get pod " + name + "-0 -o jsonpath={..waiting.message}"
}

// testAddressPage follows the page with a local volume, which it also moves and copies.
func (s addressSite) testAddressPage(t *testing.T) {
	follow := func(heading string) string {
		lines := strings.Join(testbed.Commands(t, addressPage, heading), "\n")
		return s.run(t, strings.ReplaceAll(lines[strings.Index(lines, "kubectl"):], "\n    ", "\n"))
	}
	s.writeVM(t)
	out := follow("Start the VM")
	first := s.awaitVM(t, lastingVM{name: "lasting", uid: "none"})
	wantMatches(t, out, first.address)
	wantMatches(t, follow("Whose address it is"), "root-lasting-0 +"+first.address)
	vm := first
	s.hold(t, vm, func() {
		s.expect(t, "! kubectl annotate --overwrite pod lasting-0 nomad-kubelet.io/vm-address=10.77.0.2", "cannot change")
		wantMatches(t, follow("Stop and start it"), vm.address)
		vm = s.awaitVM(t, vm)
	})
	s.hold(t, vm, func() {
		s.run(t, "kubectl nomad volume move root-lasting-0 --apply")
		if vm = s.awaitVM(t, vm); vm.client == first.client {
			t.Error("the VM has not moved")
		}
	})

	// The copies of a suspended VM wake up with its address in their memory. Their claims ask for it, too.
	s.sh(t, `kubectl scale statefulset/lasting --replicas=0; kubectl wait --for=delete pod/lasting-0 --timeout=5m
		kubectl nomad volume export root-lasting-0 vm.tar`)
	for name, source := range map[string]string{"clone": "{kind: PersistentVolumeClaim, name: root-lasting-0}", "import": "null"} {
		s.sh(t, fmt.Sprintf(`echo 'apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: root-%s-0, labels: {%s: keep}, annotations: {%[2]s-assigned: %s}}
spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}},
  dataSource: %s}' | kubectl create -f -`, name, "nomad-kubelet.io/vm-address", vm.address, source))
	}
	s.sh(t, "kubectl nomad volume import root-import-0 vm.tar")
	clone := s.startVM(t, "clone")
	t.Logf("the clone has resumed: %t", clone.boot == vm.boot)
	s.writeVM(t, "lasting", "import")
	s.sh(t, "kubectl apply -f vm.yaml; kubectl scale statefulset/lasting --replicas=1")
	s.expect(t, waitsFor("import"), "namespace default has reached its limit of 2")
	vm = s.awaitVM(t, vm)
	s.expect(t, clone.exec()+"wget -qO- "+vm.address+":8080", "Hello")
	s.removeVM(t, "clone")
	imported := s.awaitVM(t, lastingVM{name: "import", uid: "none"})
	if clone.address == vm.address || imported.address == vm.address {
		t.Errorf("a copy has the address of %v: %v, %v", vm, clone, imported)
	}
	s.removeVM(t, "import")

	// The same guest goes to an ordinary address, and back.
	set := func(value string) {
		s.sh(t, `kubectl patch statefulset lasting -p \
			'{"spec": {"template": {"metadata": {"annotations": {"nomad-kubelet.io/vm-address": "`+value+`"}}}}}'`)
	}
	set("new")
	ordinary := s.awaitVM(t, lastingVM{name: vm.name, uid: vm.uid})
	set("keep")
	vm.uid = ordinary.uid
	if vm = s.awaitVM(t, vm); ordinary.address == vm.address || vm.boot != first.boot {
		t.Errorf("got %v, then %v, and then %v", first, ordinary, vm)
	}
	s.writeVM(t)
	follow("Release the address")
	s.expect(t, s.records(), "^0$")
}

// testKills holds a new pod at each step of its address, and replaces the programs that have done the steps before.
func (s addressSite) testKills(t *testing.T) {
	const ours, controller = "kubectl -n nomad-kubelet ", "app.kubernetes.io/component=controller"
	controllers := func(n int) {
		s.sh(t, fmt.Sprint(ours, "scale deployment netbridge-controller --replicas=", n))
		s.expect(t, ours+"get pods -o name -l app.kubernetes.io/name=netbridge,"+controller+" | wc -l", fmt.Sprintf("^%d$", n))
	}
	killAll := func() {
		s.sh(t, ours+`delete pods --all --grace-period=1
			for job in netbridge/netbridge nomad-kubelet/nomad-kubelet-agent; do
				export NOMAD_NAMESPACE=${job%/*}
				nomad job allocs -t '{{range .}}{{if eq .ClientStatus "running"}}{{println .ID}}{{end}}{{end}}' ${job#*/} |
					xargs -n1 nomad alloc signal -s SIGKILL
			done`)
	}
	controllers(0)
	s.writeVM(t, "lasting", "killed", "vm-on-stop: suspend", "vm-on-stop: shutdown", "Seconds: 60", "Seconds: 5")
	s.sh(t, "kubectl apply -f vm.yaml")
	s.expect(t, waitsFor("killed"), "controller has not answered yet")
	killAll()
	controllers(1)
	vm := s.awaitVM(t, lastingVM{name: "killed", uid: "none"})
	s.hold(t, vm, func() {
		killAll()
		s.expect(t, vm.exec()+"true", "")
	})
	controllers(0)
	s.sh(t, "kubectl delete pod killed-0")
	s.expect(t, "kubectl events --for pod/killed-0", "has not brought address "+vm.address)
	killAll()
	controllers(2)
	vm = s.awaitVM(t, vm)

	m, err := s.Machine(vm.client)
	must(t, err)
	must(t, m.Kill(t.Context()))
	must(t, m.Start(t.Context()))
	vm.uid = "none" // the pod can outlast a reboot
	s.awaitVM(t, vm)
	s.removeVM(t, "killed")
}

// testLostClient declares a client gone on which the VM still runs, and lets it return.
func (s addressSite) testLostClient(t *testing.T) {
	old := s.startVM(t, "lost", "nomad-host-volume", storagelab.Class)
	s.testVolumeRights(t, s.sh(t, "kubectl get pvc root-lost-0 -o jsonpath={..volumeName}"))
	m, err := s.Machine(old.client)
	must(t, err)
	id := s.clientID(t, old.client)
	must(t, m.Cut(t.Context()))
	s.expect(t, "kubectl get nodes -l nomad-kubelet.io/client="+old.client, "NotReady")
	s.sh(t, "kubectl delete pod lost-0 --force")
	s.expect(t, waitsFor("lost"), "in use by .* which is unreachable")
	s.sh(t, "nomad operator api -X PUT /v1/node/"+id+"/purge </dev/null")
	vm := s.awaitVM(t, old)
	s.hold(t, vm, func() {
		must(t, s.Kill(t.Context(), m.Nomad())) // a purged client registers again only at its start
		must(t, m.Start(t.Context()))
		s.expect(t, strings.Join(m.Command(t.Context(), "ip", "route", "get", vm.address).Args, " "), " dev nb0 ")
	})
	// Both VMs would save their memory into one file. The mount of SeaweedFS 4.18 can deadlock if another client changes
	// a file during an fsync.
	s.expect(t, "! "+strings.Join(m.Command(t.Context(), "pgrep", "qemu-system").Args, " "), "^$")
	s.removeVM(t, "lost")
}

// testVolumeRights shows that both programs can change only the address of another driver's volume.
func (s addressSite) testVolumeRights(t *testing.T, volume string) {
	for _, account := range []string{"nomad-kubelet", "netbridge-controller"} {
		// kubectl reads before it patches, so the group adds that right.
		patch := "kubectl --as system:serviceaccount:nomad-kubelet:" + account + " --as-group system:masters " +
			"patch pv " + volume + " --dry-run=server --type=merge -p "
		s.sh(t, patch+`'{"metadata": {"annotations": {"nomad-kubelet.io/vm-address-used-by": null}}}'`)
		for _, change := range []string{
			`{"spec": {"claimRef": null}}`, `{"metadata": {"labels": {"a": "b"}}}`, `{"metadata": {"finalizers": null}}`,
			`{"metadata": {"annotations": {"a": "b"}}}`, `{"metadata": {"annotations": null}}`,
		} {
			s.expect(t, "! "+patch+"'"+change+"'", "may change only")
		}
	}
}

// testRestoredAddress restores an etcd in which a volume has the address with which another VM runs by now.
func (s addressSite) testRestoredAddress(t *testing.T) {
	volumeOf := func(name string) string {
		return " pv " + s.sh(t, "kubectl get pvc root-"+name+"-0 -o jsonpath={..volumeName}") + " nomad-kubelet.io/vm-address"
	}
	stop := func(name string) {
		s.sh(t, "kubectl scale --replicas=0 statefulset/"+name+"; kubectl wait --for=delete --timeout=5m pod/"+name+"-0")
	}
	on := func(client string) []string {
		return []string{"runtimeClassName", "nodeSelector: {nomad-kubelet.io/client: " + client + "}\n      runtimeClassName"}
	}
	early, late := s.startVM(t, "early", on("client-1")...), s.startVM(t, "late", on("client-2")...)
	stop("early")
	stop("late")
	backup := testbed.SaveEtcd(t, s.Cluster)
	s.sh(t, "kubectl label"+volumeOf("early")+"-")
	s.expect(t, s.records(), "^1$")
	s.sh(t, "kubectl annotate --overwrite"+volumeOf("late")+"-assigned="+early.address+
		"; kubectl scale --replicas=1 statefulset/late")
	s.awaitVM(t, lastingVM{name: "late", uid: "none", address: early.address})
	m, err := s.Machine(late.client)
	must(t, err)
	must(t, m.Cut(t.Context())) // so nothing can stop that VM

	testbed.RestoreEtcd(t, s.Cluster, backup)
	must(t, s.Stop(t.Context(), devcluster.Kubelet))
	must(t, s.Start(t.Context(), devcluster.Kubelet))
	s.run(t, recipeOf(t, "etcd was restored")[:2]...)
	s.sh(t, "kubectl scale --replicas=1 statefulset/early")
	s.expect(t, waitsFor("early"), "address "+early.address+" is still in use by pod default/late-0")
	must(t, m.Start(t.Context()))
	s.awaitVM(t, early)
	s.sh(t, "kubectl scale --replicas=1 statefulset/late")
	s.awaitVM(t, late)
	s.removeVM(t, "early")
	s.removeVM(t, "late")
}
