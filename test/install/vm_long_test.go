package install

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestVMCommand has the verbs that the story in CI lacks, kills, and the figures. client-2 keeps its volumes on XFS.
//
//test:lane test-vm-command
func TestVMCommand(t *testing.T) {
	must(t, devcluster.Require(t.Context(), []devcluster.Prerequisite{devcluster.Program("mkfs.xfs", "xfsprogs")}, true, t.Output()))
	u := newAddressSite(t, false).newVMUser(t)
	xfs := u.Machines()[1]
	u.shOn(t, xfs, fmt.Sprintf("truncate -s 16G %[1]s.xfs; mkfs.xfs -q %[1]s.xfs; mkdir -p %[1]s; mount -o loop %[1]s.xfs %[1]s",
		volumesOf(xfs)))
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"story", u.testVMStory}, {"verbs", u.testVerbs}, {"MACs", u.testMACs}, {"two disks", u.testTwoDisks},
		{"figures", u.testFigures},
	} {
		t.Run(step.name, func(t *testing.T) {
			defer testbed.KeepEvidence(t)
			defer func() {
				if t.Failed() {
					t.Log(u.try("kubectl -n vms get pods,pvc -o wide; kubectl -n vms events | tail -40"))
				}
				u.sh(t, "kubectl -n vms delete statefulsets,pods,pvc,quota --all")
			}()
			step.run(t)
		})
	}
}

func volumesOf(m *devcluster.Machine) string { return podfiles.Persistent(m.DataDir()+"/alloc", "") }

func (u vmUser) testVerbs(t *testing.T) {
	u.do(t, "vm images", `(?s)demo +example.com/disk:1.*ubuntu:24.04 +https://`)
	u.sh(t, "kubectl -n vms create quota one --hard persistentvolumeclaims=2,requests.memory=1Gi")
	u.expect(t, "kubectl -n vms get quota one", "0/2")
	u.refuses(t, "vm create web --image demo --ssh-key key.pub --memory 2Gi", "exceeded quota")
	u.do(t, `printf '#cloud-config\npassword: secret\n' | vm create web --image demo --screen --keep-address --user-data -`+smallVM,
		"VM web is running")
	u.refuses(t, "vm create web --image demo"+smallVM, "has a StatefulSet web already")
	const boot = "vm exec web -- cat /proc/sys/kernel/random/boot_id"
	first, address := u.do(t, boot, "-"), u.field(t, "web", "address")

	u.do(t, "vm exec web -- sh -c 'exit 7' || echo $?; vm ssh web -i key -- exit 8 || echo $?", "^7\n8$")
	u.do(t, "(sleep 2; echo 'echo $((6*7))'; sleep 3; printf '\\035') | vm console web", "42")
	u.do(t, `timeout 6 nomad-kubelet vm vnc web --port 21059 --proxy-only & sleep 3
		timeout 2 busybox nc 127.0.0.1 21059 </dev/zero | head -c 3; wait`, "RFB")
	u.do(t, `vm ssh web -i key --config >config; unset KUBECONFIG; echo copied | ssh -F config web.vms.vm 'cat >file; cat file'`,
		"^copied$")
	u.refuses(t, `file=$(echo home/.kube/nomad-kubelet/known_hosts/*/web.vms.vm); cp $file hosts
		sed -i "s|ssh-ed25519 .*|$(cut -d ' ' -f 1,2 key.pub)|" $file; trap "cp hosts $file" EXIT; vm ssh web -i key -- true`,
		"HOST IDENTIFICATION HAS CHANGED")

	u.do(t, "vm suspend web; vm list", `web +Suspended +1 +192Mi +1Gi +`+address+` +<none> +client-`)
	u.refuses(t, "vm ssh web", "is suspended: run kubectl nomad vm start web")
	u.refuses(t, "vm resize web --memory 256Mi", "would not fit")
	u.do(t, "vm snapshot web asleep; vm start web; "+boot, first)
	u.refuses(t, "vm snapshot web second", "no snapshot was taken: .*exceeded quota")
	if u.do(t, "vm restart web >&2; "+boot, "-"); u.sh(t, u.as(boot)) == first {
		t.Error("the restart has resumed the guest")
	}
	u.do(t, "vm restore web asleep --yes; "+boot, first)
	u.do(t, "vm delete-snapshot web asleep --yes; vm stop web; vm list", `web +Stopped`)
	u.do(t, "vm start web; vm resize web --cpus 1100m --memory 256Mi --disk 2Gi; vm exec web -- sh -c 'nproc; cat /sys/block/vda/size'",
		"\n2\n4194304$")
	u.do(t, "vm list", `web +Running +2 +256Mi +2Gi +`+address)
	u.do(t, "nomad-kubelet __complete vm ssh w", "^web\n")
	u.do(t, "echo y | vm delete web; kubectl get pods,pvc,secrets", "No resources")
}

func (u vmUser) testMACs(t *testing.T) {
	manifest := func(name string) string {
		return "vm create " + name + " --image demo --lan office --mac " + importedMAC + smallVM + " --dry-run -o yaml"
	}
	// A corrected manifest reaches a VM that is not ready.
	u.do(t, manifest("one")+" | sed 's/disk:1/slip:1/; s/IfNotPresent/Never/' | kubectl apply -f -", "created")
	u.refuses(t, "vm start one", `does not start \(\w*Image\w*\): .*slip`)
	u.do(t, manifest("one")+" | kubectl apply -f -", "configured")
	u.checkInLAN(t, "one", importedAddress)

	u.refuses(t, "vm create two --image demo --lan office --mac "+importedMAC+smallVM, "VM one has "+importedMAC)
	u.do(t, manifest("two")+" | kubectl apply -f -", "created")
	u.refuses(t, "vm start two --timeout 15s", "MAC "+importedMAC+" is still in use by pod vms/one-0")
	u.refuses(t, "vm stop one; vm start two --timeout 15s", "belongs to the VM of claim root-one-0")
	u.do(t, "vm delete one --yes; vm start two", "VM two is running")
	u.checkInLAN(t, "two", importedAddress)

	u.do(t, `vm exec two -- sh -c 'ping -c 1 -W 5 10.251.0.1 && ip link set eth0 address 00:50:56:00:00:08
		ip neigh flush all; ping -c 2 -W 2 10.251.0.1 || echo dropped'`, "(?s)1 packets received.*dropped$")
	if learned := u.lan.Run("bridge fdb show"); strings.Contains(learned, "00:50:56:00:00:08") {
		t.Errorf("the LAN has seen another MAC:\n%s", learned)
	}
	u.expect(t, "! nomad-kubelet vm create other -n default --image demo --lan office"+smallVM, `namespace default has no LAN "office"`)
}

// byHand starts a VM with a second disk from a manifest.
func (u vmUser) byHand(t *testing.T, name, client, disk string) {
	const claim = "{metadata: {name: %s}, spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], " +
		"resources: {requests: {storage: %s}}}}"
	u.do(t, `echo '
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: `+name+`}
spec:
  selector: {matchLabels: {app: `+name+`}}
  template:
    metadata: {labels: {app: `+name+`}, annotations: {nomad-kubelet.io/vm-root-volume: root, nomad-kubelet.io/vm-ready: agent}}
    spec:
      runtimeClassName: nomad-vm
      nodeSelector: {nomad-kubelet.io/client: `+client+`}
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - {name: vm, image: "`+demoDisk+`", resources: {requests: {cpu: 500m, memory: 192Mi}},
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}},
        volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates: [`+fmt.Sprintf(claim, "root", disk)+", "+fmt.Sprintf(claim, "data", "64Mi")+`]' | kubectl apply -f -
		vm start `+name, "is running")
}

// volume returns the directory of a claim on a client.
func (u vmUser) volume(t *testing.T, m *devcluster.Machine, claim string) string {
	return volumesOf(m) + "/" + u.sh(t, "kubectl -n vms get pvc "+claim+" -o jsonpath={.spec.volumeName}")
}

func (u vmUser) testTwoDisks(t *testing.T) {
	const read = "vm exec db -- sh -c 'dd if=/dev/vda bs=1M skip=40 count=1 2>/dev/null | head -c 4; cat /data/state'"
	write := func(word string) string {
		return "vm exec db -- sh -c 'echo " + word + " | tee /data/state | dd of=/dev/vda bs=1M seek=40 conv=fsync 2>/dev/null'"
	}
	for i, m := range u.Machines() {
		u.byHand(t, "db", m.Name, "1Gi")
		u.do(t, write("old")+"; vm snapshot db first; "+write("new")+"; vm restore db first --yes; "+read, "old\nold$")
		extents := u.shOn(t, m, "filefrag -v "+u.volume(t, m, "root-db-0.first")+"/root.qcow2")
		u.do(t, "vm snapshot db second; vm delete-snapshot db first --yes", "deleted")
		live := u.shOn(t, m, "filefrag -v "+u.volume(t, m, "root-db-0")+"/root.qcow2")
		if strings.Contains(extents, "shared") != (i == 1) || strings.Contains(live, "shared") != (i == 1) {
			t.Errorf("want shared blocks only on XFS. %s has:\n%s\n%s", m.Name, extents, live)
		}
		if i == 0 {
			u.testKills(t, m)
			u.do(t, "vm restore db second --yes; vm start db; "+read, "old\nold$")
		}
		u.do(t, "vm delete db --yes", "deleted")
	}
}

// testKills interrupts the restores of a stopped VM. A file in each volume tells the old data from the snapshot.
func (u vmUser) testKills(t *testing.T, m *devcluster.Machine) {
	u.do(t, "vm stop db", "stopped")
	root, data, kept := u.volume(t, m, "root-db-0"), u.volume(t, m, "data-db-0"), u.volume(t, m, "data-db-0.second")
	u.shOn(t, m, "head -c 300M /dev/urandom >"+kept+"/ballast") // it makes the second copy slow
	sum := "cd " + kept + "; cksum *"
	whole := u.shOn(t, m, sum)
	agent := func() {
		pid, err := m.AgentPID()
		must(t, err)
		must(t, syscall.Kill(pid, syscall.SIGKILL))
	}
	leader := func() { u.sh(t, ownPods("delete pods --force")) }
	for i, kill := range []func(){agent, agent, agent, leader, func() {}} {
		u.expect(t, "nomad-kubelet volume list -n vms root-db-0 -o json", "usedBytes")
		u.shOn(t, m, "touch "+root+"/old "+data+"/old")
		restore := u.shell(u.as("exec nomad-kubelet vm restore db second --yes"))
		must(t, restore.Start())
		u.shOn(t, m, "timeout 60 sh -c 'until ls -d "+volumesOf(m)+"/.staging-*; do sleep 0.01; done 2>/dev/null'")
		time.Sleep([]time.Duration{0, 250, 900, 0, 0}[i] * time.Millisecond)
		kill()
		_, _ = restore.Process.Signal(syscall.SIGTERM), restore.Wait() // it may have ended
		status := u.expect(t, `kubectl -n vms get pvc root-db-0 -o jsonpath='{..nomad-kubelet\.io/vm-order}' |
			grep -oE '"state":"(done|failed)"' | cut -d '"' -f 4`, ".")
		u.expect(t, "nomad-kubelet volume list -n vms root-db-0 -o json", "usedBytes")
		u.shOn(t, m, "timeout 60 sh -c 'while ls -d "+volumesOf(m)+"/.staging-*; do sleep 0.1; done 2>/dev/null'")
		left := u.shOn(t, m, "find "+root+" "+data+" -name old | wc -l")
		if t.Logf("kill %d: %s old volumes, and the status %q", i, left, status); left == "1" || status == "done" && left != "0" {
			t.Errorf("kill %d has left %s old volumes of two", i, left)
		}
	}
	if now := u.shOn(t, m, sum); now != whole {
		t.Errorf("the snapshot has changed from\n%s\nto\n%s", whole, now)
	}
}

// compare runs two measurements in turns, and checks the ratio of their medians.
func compare(t *testing.T, what string, limit float64, ours, other func() float64) {
	t.Helper()
	var a, b []float64
	for range 3 {
		a, b = append(a, ours()), append(b, other())
	}
	slices.Sort(a)
	slices.Sort(b)
	if t.Logf("figure: %s: %.2f s against %.2f s, ratio %.2f", what, a, b, a[1]/b[1]); a[1]/b[1] > limit {
		t.Errorf("%s: the limit is %.1f", what, limit)
	}
}

func (u vmUser) testFigures(t *testing.T) {
	xfs := u.Machines()[1]
	u.sh(t, "kubectl cordon -l nomad-kubelet.io/client="+u.Machines()[0].Name)
	defer u.sh(t, "kubectl uncordon -l type=virtual-kubelet")
	timed := func(script, cleanUp string) func() float64 {
		return func() float64 {
			defer u.sh(t, cleanUp)
			begin := time.Now()
			u.sh(t, script)
			return time.Since(begin).Seconds()
		}
	}
	remove := u.as("vm delete web --yes")
	u.do(t, "vm create web --image demo"+smallVM+"; vm delete web --yes", "deleted") // the client then has the image
	compare(t, "from create to a login", 1.1, timed(u.as("vm create web --image demo"+smallVM+"; vm ssh web -i key -- true"), remove),
		timed(u.as("vm create web --image demo"+smallVM+` --dry-run -o yaml | kubectl apply -f -
			kubectl wait pod/web-0 --for=create; kubectl wait pod/web-0 --for=condition=Ready --timeout=5m
			kubectl port-forward web-0 21059:22 >forward.log & trap "kill $!" EXIT
			until grep -q Forwarding forward.log; do sleep 0.02; done
			ssh -i key -p 21059 -o UserKnownHostsFile=/dev/null -o StrictHostKeyChecking=no root@127.0.0.1 true`), remove))

	for name, data := range map[string]string{"large": "2016M", "small": "168M"} { // beside the image's 32 MiB
		u.do(t, "vm create "+name+" --image demo"+smallVM+" --disk 4Gi; vm stop "+name, "stopped")
		u.shOn(t, xfs, "qemu-io -c 'write -P 7 1G "+data+"' "+u.volume(t, xfs, "root-"+name+"-0")+"/root.qcow2")
	}
	snapshot := func(name string) func() float64 {
		return timed(u.as("vm snapshot "+name+" s"), u.as("vm delete-snapshot "+name+" s --yes"))
	}
	compare(t, "a snapshot of 2 GiB, and of 200 MiB", 1.5, snapshot("large"), snapshot("small"))

	plain := u.Machines()[0] // its volumes are on the file system of Nomad's data, as by default
	u.sh(t, "kubectl uncordon -l type=virtual-kubelet; kubectl cordon -l nomad-kubelet.io/client="+xfs.Name)
	u.sh(t, "qemu-img convert -O qcow2 "+devcluster.VMImagePath+` small.qcow2; cp small.qcow2 root.qcow2
		qemu-img resize -q root.qcow2 2G; qemu-io -c 'write -P 7 512M 1000M' root.qcow2; tar -cf root.tar root.qcow2`)
	defer os.Remove(u.dir + "/root.tar")
	const upload = "nomad-kubelet vm create web --wait=false" + smallVM + " --disk 2Gi --disk-file "
	// The goal of 1.2 is missed, as docs/reference/benchmarks.md explains. This limit only shows a regression.
	compare(t, "an upload of 1 GiB, and volume import", 2.2, timed(u.as(upload+"root.qcow2"), remove), timed(`echo '{apiVersion: v1,
		kind: PersistentVolumeClaim, metadata: {name: in}, spec: {storageClassName: nomad-host-volume,
		accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}' | sed '1i ---' | kubectl -n vms apply -f -
		nomad-kubelet volume import -n vms in root.tar --to `+plain.Name, "kubectl -n vms delete pvc in"))
	var peaks []int64
	for _, file := range []string{"small.qcow2", "root.qcow2"} {
		command, err := strconv.ParseInt(u.sh(t, u.as(upload+file+` >/dev/null 2>&1 &
			while now=$(awk '/^VmHWM/ { print int($2 / 1024) }' /proc/$!/status 2>/dev/null) && [ "$now" ]; do
				peak=$now; sleep 0.1; done; wait $!; echo $peak`)), 10, 64)
		must(t, err)
		pid, err := plain.AgentPID()
		must(t, err)
		agent, err := strconv.ParseInt(u.sh(t, fmt.Sprintf("awk '/^VmHWM/ { print $2 }' /proc/%d/status", pid)), 10, 64)
		must(t, err)
		t.Logf("figure: the upload of %s takes %d MiB in the command. The agent has never had more than %d MiB", file, command, agent>>10)
		peaks = append(peaks, command)
		u.sh(t, remove)
	}
	if peaks[1] > peaks[0]+32 {
		t.Errorf("the command's memory grows with the file: %d MiB", peaks)
	}
}
