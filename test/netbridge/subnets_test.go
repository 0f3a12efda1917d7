package netbridge

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// machineSubnet is the first network of a testbed's underlay.
var machineSubnet = netip.MustParsePrefix("192.168.101.0/24")

// usePTP gives each pod of a Kubernetes node its own route. The addresses are in a /24, and start with the number.
func (h *host) usePTP(subnet string, first int) {
	prefix := strings.TrimSuffix(subnet, "0/24")
	h.cni = fmt.Sprintf(`{"cniVersion":"1.0.0","name":"cluster","plugins":[{"type":"ptp","ipam":{"type":"host-local",
"dataDir":%q,"ranges":[[{"subnet":%q,"rangeStart":"%s%d","gateway":"%[3]s254"}]],"routes":[{"dst":"0.0.0.0/0"}]}}]}`,
		filepath.Join(h.dir, "host-local"), subnet, prefix, first)
}

// useMachineSubnet imitates the CNI of EKS. The pods have addresses of the machines' subnet. A routing rule sends their
// packets to the subnet's router, and only packets that leave the subnet are masqueraded.
func (h *host) useMachineSubnet(first int) {
	h.usePTP(machineSubnet.String(), first)
	h.Run("sysctl net.ipv4.conf.eth0.proxy_arp=1 net.ipv4.neigh.eth0.proxy_delay=0")
	h.Run("ip route add default via 192.168.101.1 table 2")
	h.Run(fmt.Sprintf("ip rule add priority 512 to %s lookup main", machineSubnet))
	h.Run(fmt.Sprintf("ip rule add priority 1536 from 192.168.101.%d/30 lookup 2", first))
	h.Run(fmt.Sprintf("iptables -t nat -A POSTROUTING -s %s ! -d %[1]s -j SNAT --to %s", machineSubnet, h.ep))
}

// sendRaw sends a packet with any source address.
func sendRaw(from, to, text string) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	err = unix.Sendto(fd, ipv4(from, to, text)[2:], 0, &unix.SockaddrInet4{Addr: [4]byte(net.ParseIP(to).To4())})
	return errors.Join(err, unix.Close(fd))
}

// subnetBed has a real API server, the controller, and a Consul token for each machine. The test acts as the kubelets.
type subnetBed struct {
	*controlPlane
	// client is in the same subnet as the nodes. eks has no spec.podCIDRs. calico has one that its CNI ignores.
	client, eks, calico *host
}

// TestPodSubnets tests Kubernetes nodes whose pods are not in spec.podCIDRs.
func TestPodSubnets(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "kube-apiserver", "nomad-kubelet", "kubectl", "unshare")
	if os.Getenv(machineEnv) == "" {
		runInNamespace(t)
		return
	}
	b := newSubnetBed(t)
	runSteps(t, b.testbed, b, []step[*subnetBed]{
		{"pods reach each other", reachableInSubnets},
		{"machines stay reachable", machinesInSubnet},
		{"forged packets", forgedInSubnet},
		{"a machine claims addresses", claimedInSubnet},
		{"an address moves", movedInSubnet},
		{"the doctor reads Calico's pools", poolsOfCalico},
		{"Consul loses the addresses", lostAddresses},
		{"network removed from a machine", removedFromSubnet},
	})
}

func newSubnetBed(t *testing.T) *subnetBed {
	p := &controlPlane{testbed: newTestbedIn(t, netlab.Current(t, "machine"), true),
		policies: map[string]string{}, tokens: map[string]string{}}
	slot := harness.Reserve(t)
	p.dir = slot.Dir()
	p.registry = registry.New(p.consul.Client, deployedFabric)
	p.settings.ClusterCIDRs, p.settings.NodeTokens = nil, true
	p.settings.PodSubnets = []netip.Prefix{machineSubnet, netip.MustParsePrefix("172.20.0.0/16")}
	p.setUp()
	p.c, p.kube = startCluster(t, slot, devcluster.Options{
		NoNomad: true, NoDocker: true, NoNomadKubelet: true, BindAddress: "0.0.0.0",
	})
	p.kubectl("apply", "-f", manifest)
	p.kubectl("delete", "-n", "kube-system", "daemonset/netbridge-agent", "deployment/netbridge-controller")
	p.startControllers("{disabled: true}")
	b := &subnetBed{controlPlane: p}
	b.client = b.enrolled("nomad/client", 11, map[string]any{"kind": "nomad", "id": "client"})
	b.eks, b.calico = b.worker("eks", 21), b.worker("calico", 22, "172.20.5.0/24")
	b.eks.useMachineSubnet(100)
	b.calico.usePTP("172.20.9.0/24", 10)
	b.calico.Run("iptables -t nat -A POSTROUTING -s 172.20.0.0/16 ! -d 172.20.0.0/16 -j MASQUERADE")
	for _, h := range b.hosts {
		h.waitFor("all peers", func(st agent.Status) bool { return len(st.Peers) == 2 })
		h.waitSettled()
	}
	return b
}

// enrolled starts the agent of a machine with its own token.
func (b *subnetBed) enrolled(id fabric.ID, number int, node map[string]any) *host {
	token, err := b.registry.Enroll(b.t.Context(), id, 1, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	b.tokens[string(id)] = token
	h := b.host(id, 1, number, func(c map[string]any) {
		c["fabric"], c["node"] = deployedFabric, node
		c["consul"].(map[string]any)["tokenFile"] = b.file(id.Name()+".token", token)
		c["kubernetes"] = map[string]any{"kubeconfig": filepath.Join(b.dir, "remote.kubeconfig")}
	})
	h.start()
	return h
}

func (b *subnetBed) worker(name string, number int, ranges ...string) *host {
	node, err := b.kube.CoreV1().Nodes().Create(b.t.Context(),
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDRs: ranges}},
		metav1.CreateOptions{})
	local, readErr := os.ReadFile(b.kubeconfig("netbridge-agent"))
	if err = errors.Join(err, readErr); err != nil {
		b.t.Fatal(err)
	}
	b.file("remote.kubeconfig", strings.Replace(string(local), "server: https://127.0.0.1",
		"tls-server-name: localhost\n    server: https://"+machineAddress, 1))
	h := b.enrolled(fabric.ID("k8s/"+node.UID), number, map[string]any{"kind": "k8s", "name": name})
	h.Name = name
	return h
}

// report creates a pod on the node, with the address in its status.
func (b *subnetBed) report(name string, node *host, ip string) {
	b.t.Helper()
	pods := b.kube.CoreV1().Pods("default")
	p, err := pods.Create(b.t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: node.Name, TerminationGracePeriodSeconds: new(int64(0)),
		Containers: []corev1.Container{{Name: "c", Image: "none"}},
	}}, metav1.CreateOptions{})
	if err == nil {
		p.Status.Phase, p.Status.PodIP, p.Status.PodIPs = corev1.PodRunning, ip, []corev1.PodIP{{IP: ip}}
		_, err = pods.UpdateStatus(b.t.Context(), p, metav1.UpdateOptions{})
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// expectRoute waits until the client routes the address to the node. Without a node, it must not use the overlay.
func (b *subnetBed) expectRoute(ip string, node *host) {
	b.t.Helper()
	want := "dev eth0"
	if node != nil {
		want = "via " + node.waitFor("status", func(agent.Status) bool { return true }).Own.Host.String() + " "
	}
	eventually(b.t, "route to "+ip+" "+want, 20*time.Second, func() bool {
		return strings.Contains(b.client.Run("ip route get "+ip), want)
	})
}

func reachableInSubnets(t *testing.T, b *subnetBed, pods []*pod) {
	for _, p := range pods[1:] {
		b.report(p.host.Name, p.host, p.ip)
		b.expectRoute(p.ip, p.host)
		if _, err := sourceSeen(b.client.NS, p.NS, p.ip, 65536); err != nil {
			t.Errorf("from the client to the pod on %s: %v", p.host.Name, err)
		}
	}
	reachableFromNomad(t, pods)
}

func machinesInSubnet(t *testing.T, b *subnetBed, pods []*pod) {
	if seen, err := sourceSeen(pods[0].NS, b.eks.NS, b.eks.ep.String(), 65536); seen != b.client.ep.String() {
		t.Errorf("from a pod on Nomad to a node: got source address %q, error %v, want %s", seen, err, b.client.ep)
	}
	if seen, err := sourceSeen(pods[1].NS, b.client.NS, b.client.ep.String(), 65536); seen != pods[1].ip {
		t.Errorf("from a pod to the client's real address: got source address %q, error %v", seen, err)
	}
	// As kube-proxy does for a Service.
	b.client.Run("iptables -t nat -A OUTPUT -d 10.96.0.10 -j DNAT --to " + pods[1].ip)
	if seen := callerOf(t, pods[1], func(port string) {
		if c, err := b.client.Dial(t.Context(), "tcp4", "10.96.0.10:"+port); err == nil {
			_ = c.Close()
		}
	}); !strings.HasPrefix(seen, "10.78.") {
		t.Errorf("from the client to a Service: got source address %s, want the client's overlay address", seen)
	}
}

// forgedInSubnet sends to a pod on Nomad from another machine of the subnet, outside the overlay.
func forgedInSubnet(t *testing.T, b *subnetBed, pods []*pod) {
	in := packetSocket(t, pods[0].NS)
	b.underlay.Run(fmt.Sprintf("ip route add %s via %s", pods[0].ip, b.client.ep))
	defer b.underlay.Run("ip route delete " + pods[0].ip)
	for source, want := range map[string]bool{machineAddress: true, pods[1].ip: false, pods[2].ip: false} {
		b.underlay.Must(func() error { return sendRaw(source, pods[0].ip, source) })
		if got := arrives(in, source); got != want {
			t.Errorf("from %s: arrived is %t", source, got)
		}
	}
}

func claimedInSubnet(t *testing.T, b *subnetBed, pods []*pod) {
	shared, err := os.ReadFile(b.consulToken("shared", "netbridge-agent.hcl", nil))
	if err != nil {
		t.Fatal(err)
	}
	pair := &api.KVPair{Key: "netbridge/v1/" + deployedFabric + "/pods/" + string(b.calico.id), Value: []byte("[]")}
	for _, token := range []string{b.tokens[string(b.calico.id)], string(shared)} {
		if _, err := b.consul.Client.KV().Put(pair, &api.WriteOptions{Token: token}); err == nil {
			t.Error("an agent's token can write the addresses of pods")
		}
	}
	// A kubelet can write any address to the status of its pods.
	for name, ip := range map[string]string{
		"a-pod": pods[1].ip, "a-node": b.eks.ep.String(), "a-client": b.client.ep.String(), "outside": "192.168.102.1",
	} {
		b.report(name, b.calico, ip)
		eventually(t, "warning about pod "+name, 20*time.Second, func() bool { return b.logged("pod=default/" + name) })
	}
	b.expectRoute(pods[1].ip, b.eks)
	if st, err := b.client.status(); err != nil || st.PodRoutes != 2 {
		t.Errorf("got %d routes to pods, error %v, want 2", st.PodRoutes, err)
	}
	b.kubectl("delete", "pod", "a-pod", "a-node", "a-client", "outside")
}

func movedInSubnet(t *testing.T, b *subnetBed, pods []*pod) {
	const ip = "192.168.101.200"
	lost, _ := b.countLoss(t, pods[:2], func() {
		b.report("first", b.eks, ip)
		b.expectRoute(ip, b.eks)
		b.report("second", b.calico, ip)
		b.kubectl("patch", "pod", "first", "--subresource=status", "-p", `{"status": {"phase": "Succeeded"}}`)
		b.expectRoute(ip, b.calico)
		b.kubectl("delete", "pod", "second")
		b.expectRoute(ip, nil)
	})
	if lost > 0 {
		t.Errorf("other pods lost %d packets", lost)
	}
}

func lostAddresses(t *testing.T, b *subnetBed, pods []*pod) {
	prefix, kv := "netbridge/v1/"+deployedFabric+"/pods/", b.consul.Client.KV()
	lost, _ := b.countLoss(t, pods[:2], func() {
		if _, err := kv.DeleteTree(prefix, &api.WriteOptions{Token: consultest.Token}); err != nil {
			t.Fatal(err)
		}
		b.client.kill()
		b.client.start()
		b.client.waitSettled()
		eventually(t, "restored addresses", 20*time.Second, func() bool {
			keys, _, _ := kv.Keys(prefix, "", nil)
			return slices.Contains(keys, prefix+string(b.eks.id))
		})
	})
	if lost > 0 {
		t.Errorf("got %d lost packets, want none", lost)
	}
}

func removedFromSubnet(t *testing.T, b *subnetBed, _ []*pod) {
	b.eks.kill()
	b.eks.Run(program + " remove --config " + b.eks.config)
	if rules := b.eks.Run("ip rule"); strings.Contains(rules, "76:") {
		t.Errorf("the routing rules remain:\n%s", rules)
	}
}
