package e2e

import (
	"fmt"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A stopped VM keeps its MAC from its neighbours in the LAN, and only from those. The demo's guest also keeps /root
// without an ssh key.
//
//test:lane e2e-long
func TestVirtualMachineKeepsItsMAC(t *testing.T) {
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.Clients, o.CacheDir = false, 2, cacheDir()
		o.VMImage, o.VMCacheDir, o.VMNetwork = true, testbed.Cache, translate.VMNetworkTap
		o.Configure = func(c *config.Config) {
			c.VirtualNodes[0].HostAccess.LANs = []translate.LAN{
				{Name: "office", Device: "lan0", Namespaces: []string{"sales", "neighbour"}},
				{Name: "lab", Device: "lan1", Namespaces: []string{"neighbour"}},
			}
		}
	})
	for _, m := range h.Machines() {
		must(t, m.Command(t.Context(), "sh", "-ec", "ip link add lan0 up type veth peer name lan1; ip link set lan1 up").Run())
	}
	sh := shellOf(t, h.Cluster)
	sh.do("for ns in sales neighbour; do kubectl create namespace $ns; kubectl -n $ns wait --for=create sa/default; done", "")
	const mac = "00:50:56:00:00:07"
	const small = " --ssh-key none --cpus 250m --memory 192Mi --disk 256Mi --image " + devcluster.VMImagePath
	apply := func(name, flags string) {
		sh.do("vm -n neighbour create "+name+small+flags+" --dry-run -o yaml | kubectl -n neighbour apply -f -; "+
			"kubectl -n neighbour delete pod "+name+"-0 --ignore-not-found --grace-period=1", "")
	}
	awaitPod := func(want string) {
		t.Helper()
		sh.await(`kubectl -n neighbour get pod other-0 -o jsonpath='{.status.phase} {..waiting.message}'`, want)
	}
	refusal := func(mac string) string {
		return "^Pending MAC " + mac + " in LAN office belongs to a VM of another namespace, also while that is stopped: " +
			"set another MAC in annotation nomad-kubelet.io/vm-lan-mac, or ask the operator to release it$"
	}
	const kept = `kubectl get pv -l nomad-kubelet.io/vm-lan -o go-template='{{range .items}}{{.spec.claimRef.name}} ` +
		`{{index .metadata.labels "nomad-kubelet.io/vm-lan" }}{{"\n"}}{{end}}' | sort | xargs`

	sh.do("vm -n sales create erp --lan office --mac "+mac+small, "")
	sh.await("vm -n sales exec erp -- sh -c 'test -e /run/nomad-kubelet/env && echo written >/root/note'", "")
	// An earlier release has not noted the MAC of a VM that runs.
	sh.do("kubectl label pv --all nomad-kubelet.io/vm-lan- nomad-kubelet.io/vm-lan-mac-", "")
	sh.await(kept, "^root-erp-0 office$")
	sh.do("vm -n sales snapshot erp one; vm -n sales stop erp; vm -n sales restore erp one --yes", "")
	const client = `kubectl get pv -l nomad-kubelet.io/vm-lan -o jsonpath='{..volumeAttributes.nomad-kubelet\.io/client}'`
	sh.do("from=$("+client+"); nomad-kubelet volume move --from $from --apply; test $("+client+") != $from", "")
	h.kill(t, devcluster.NomadKubelet)
	h.start(t, devcluster.NomadKubelet)

	apply("other", " --lan office --mac "+mac)
	awaitPod(refusal(mac))
	apply("other", " --lan lab --mac "+mac)
	awaitPod("^Running")
	sh.do("vm -n sales start erp", "")
	sh.await("vm -n sales exec erp -- cat /root/note", "^written$")
	sh.do(kept, "^root-erp-0 office root-other-0 lab$")

	// The clone gets the MAC that follows from its volume.
	sh.do(`vm -n sales clone erp twin; kubectl -n sales patch statefulset twin --type merge \
		-p '{"spec": {"template": {"metadata": {"annotations": {"nomad-kubelet.io/vm-lan-mac": null}}}}}'`, "")
	derived := sh.await(`kubectl -n sales get pod twin-0 -o yaml | grep -c vm-lan-mac | grep -qx 0 &&
		vm -n sales exec twin -- cat /sys/class/net/eth1/address`, "^0a:")
	sh.do("vm -n sales stop twin", "")
	apply("other", " --lan office --mac "+derived)
	awaitPod(refusal(derived))
	sh.do("vm -n sales delete twin --yes", "")
	awaitPod("^Running")

	apply("other", "")
	awaitPod("^Running")
	sh.await(kept, "^root-erp-0 office$")

	// On shared storage, nomad-kubelet may change these labels, and no others.
	sh.do(`echo '{apiVersion: v1, kind: PersistentVolume, metadata: {name: nfs}, spec: {accessModes: [ReadWriteOnce],
		capacity: {storage: 1Gi}, nfs: {server: nfs.invalid, path: /}}}' | kubectl create -f -`, "")
	const label = "kubectl --as system:serviceaccount:kube-system:nomad-kubelet label pv nfs %s"
	sh.do(fmt.Sprintf(label, "nomad-kubelet.io/vm-lan=lab nomad-kubelet.io/vm-lan-mac=00-50-56-00-00-07"), "labeled")
	sh.do(fmt.Sprintf(label, "nomad-kubelet.io/vm-lan- nomad-kubelet.io/vm-lan-mac-"), "labeled")
	sh.do("! "+fmt.Sprintf(label, "color=blue"), "may change only its own volumes")
}
