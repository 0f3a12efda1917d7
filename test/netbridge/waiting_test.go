package netbridge

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// createOwnKernel creates a pod of a RuntimeClass that runs a command once.
func (s policyScene) createOwnKernel(name, class, command string) {
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  runtimeClassName: %s
  nodeName: %s
  restartPolicy: Never
  terminationGracePeriodSeconds: 3600
  containers: [{name: c, image: "busybox:1.36", command: [sh, -c, '%s']}]`, name, class, devcluster.VirtualNode, command))
}

// expectWaiting checks that pods say that they wait for their policies, and have not started.
func (s policyScene) expectWaiting(names ...string) {
	s.Helper()
	for _, name := range names {
		s.awaitEvent(name, "enforces its NetworkPolicies")
		state := s.get(name, `{..waiting.reason} {.status.conditions[?(@.type=="Ready")].status} {.status.podIP}`)
		if !strings.HasPrefix(state, "ContainerCreating False 10.77.") {
			s.Errorf("%s, whose policies do not hold: got %q, want it to wait with an address", name, state)
		}
	}
}

// createVM creates a VM with more annotations, and more fields of its spec.
func (s policyScene) createVM(name, annotations, spec string) {
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata:
  name: %s
  annotations: {%s: %s, %s: %s, %s: console=ttyS0 quiet no_timer_check, %s}
spec:
  runtimeClassName: nomad-vm
  nodeSelector: {type: virtual-kubelet}
  containers: [{name: c, image: scratch, resources: {requests: {cpu: 100m, memory: 192Mi}}}]
  %s`, name, translate.AnnotationVMKernel, devcluster.VMKernelPath, translate.AnnotationVMInitrd, devcluster.VMInitrdPath,
		translate.AnnotationVMCmdline, annotations, spec))
}

// readySince returns the state of the condition Ready of a pod, and the time of its last change.
func (s policyScene) readySince(pod string) string {
	return s.get(pod, `{.status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}`)
}

// testVMsAwaitPolicies holds VMs back with a namespace above its budget. The pod "vm" is ready.
func testVMsAwaitPolicies(t *testing.T, c *devcluster.Cluster) {
	s := policyScene{t, c, map[string]string{}}
	before := s.readySince("vm")
	add, remove := []string{"label", "namespace", "default"}, []string{"label", "namespace", "default"}
	for i := range 1000 {
		add, remove = append(add, fmt.Sprintf("%060d=%060[1]d", i)), append(remove, fmt.Sprintf("%060d-", i))
	}
	kubectl(t, c, add...)
	s.awaitEvent("vm", "NetworkPolicyBudgetExceeded")
	s.apply(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: root}
spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}`)
	s.createVM("plain", "", "terminationGracePeriodSeconds: 1")
	s.createVM("deleted", "", "terminationGracePeriodSeconds: 3600")
	s.createVM("lasting", "nomad-kubelet.io/vm-address: keep, "+translate.AnnotationVMRootVolume+": root",
		"terminationGracePeriodSeconds: 1\n  volumes: [{name: root, persistentVolumeClaim: {claimName: root}}]")
	s.expectWaiting("plain", "deleted", "lasting")
	kubectl(t, c, "delete", "pod", "deleted", "--timeout=60s")
	kubectl(t, c, remove...)
	s.awaitPod("plain")
	s.awaitPod("lasting")
	if after := s.readySince("vm"); after != before {
		t.Errorf("the readiness of a running VM has changed from %q to %q", before, after)
	}
	kubectl(t, c, "delete", "pod", "plain", "lasting")
}

// testLostAPIServer puts a firewall that drops packets between netbridge and the API server. The pod "vm" is ready.
func testLostAPIServer(t *testing.T, c *devcluster.Cluster, here *netlab.NS) {
	s := policyScene{t, c, map[string]string{}}
	s.pod("db", devcluster.VirtualNode, "true")
	s.pod("friend", devcluster.VirtualNode, "true")
	s.policy("friend", `{podSelector: {matchLabels: {name: friend}}, policyTypes: [Ingress]}`)
	s.expect("db friend 80 no", "friend db 80 yes")

	// Only this netbridge uses port 1, which leads to the API server.
	config, err := c.RESTConfig()
	harness.Must(t, err)
	api := netip.MustParseAddrPort(strings.TrimPrefix(config.Host, "https://"))
	replaced := func(file, old, new string) string {
		data, err := os.ReadFile(file)
		harness.Must(t, err)
		file = t.TempDir() + "/copy.yaml"
		harness.Must(t, os.WriteFile(file, []byte(strings.ReplaceAll(string(data), old, new)), 0o600))
		return file
	}
	kubeconfig := replaced(c.KubeconfigFile(), api.String(), api.Addr().String()+":1")
	nft := func(commands string) {
		if out, err := exec.Command("nft", commands).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	nft(fmt.Sprintf(`add table ip wall; add chain ip wall detour { type nat hook output priority -100; };
		add rule ip wall detour ip daddr %s tcp dport 1 dnat to %s
		add chain ip wall firewall { type filter hook input priority 0; }`, api.Addr(), api))
	defer here.Run("nft delete table ip wall")
	harness.Must(t, c.Stop(t.Context(), devcluster.Netbridge))
	agent := exec.Command(program, "agent", "--config", replaced(c.Dir()+"/run/netbridge.yaml", c.KubeconfigFile(), kubeconfig))
	agent.Stderr, agent.SysProcAttr = t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	harness.Must(t, agent.Start())
	defer func() { _, _ = agent.Process.Signal(syscall.SIGTERM), agent.Wait() }()
	s.expectFirst("early", "db", "yes")

	nomad, err := c.NomadClient()
	harness.Must(t, err)
	clients, _, err := nomad.Nodes().List(nil)
	harness.Must(t, err)
	meta := func() map[string]string {
		client, _, err := nomad.Nodes().Info(clients[0].ID, nil)
		harness.Must(t, err)
		return client.Meta
	}
	running := func() string {
		m := meta()
		return fmt.Sprintln(s.readySince("vm"), s.readySince("db"), m["netbridge"], m["netbridge_policies"],
			m["netbridge_client_egress"], tryKubectl(c, "get", "node", devcluster.VirtualNode,
				`-o=jsonpath={.status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}`))
	}
	before, began := running(), time.Now()
	nft("add rule ip wall firewall meta l4proto tcp ct original proto-dst 1 drop")
	eventually(t, "the client's fault", 2*time.Minute, func() bool {
		return strings.Contains(readiness.Network.In(meta()), "no contact with the API server")
	})
	t.Logf("after %s: %s", time.Since(began).Round(time.Second), readiness.Network.In(meta()))
	s.createPod("held", devcluster.VirtualNode, "true")
	eventually(t, "the new pod's reason", time.Minute, func() bool {
		return strings.Contains(s.get("held", "{..message}"), "not ready for new pods")
	})
	s.expect("db friend 80 no", "friend db 80 yes")
	if during := running(); during != before {
		t.Errorf("the outage has changed %q to %q", before, during)
	}
	began = time.Now()
	nft("flush chain ip wall firewall")
	eventually(t, "the end of the fault", 2*time.Minute, func() bool { return readiness.Network.In(meta()) == "" })
	t.Logf("the client is ready after %s", time.Since(began).Round(time.Second))
	if s.awaitPod("held"); running() != before {
		t.Errorf("the recovery has changed %q to %q", before, running())
	}
}
