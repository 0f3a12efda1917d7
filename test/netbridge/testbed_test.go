package netbridge

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	types "github.com/containernetworking/cni/pkg/types/100"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

const (
	cniDir     = "/usr/lib/cni"
	fabricName = "bed"
)

// program is the path of netbridge. TestMain builds it, or links the one in the directory NETBRIDGE.
var program string

// TestMain runs the tests. Some tests start this binary as a server or as a CNI plugin.
func TestMain(m *testing.M) {
	switch {
	case os.Getenv(serverEnv) != "":
		serve(os.Getenv(serverEnv))
	case filepath.Base(os.Args[0]) == timedPlugin:
		os.Exit(runTimedPlugin())
	default:
		need.MachineForMain()
		os.Exit(build(m))
	}
}

func build(m *testing.M) int {
	dir, err := os.MkdirTemp("", "netbridge-bed")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if err := devcluster.Prerequisites(context.Background(), devcluster.Options{Dir: dir, PodNetwork: true}, true,
		os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	program = filepath.Join(dir, "netbridge")
	for _, name := range []string{"netbridge", ipam.Plugin} {
		if built := os.Getenv("NETBRIDGE"); built != "" {
			err = os.Symlink(filepath.Join(built, name), filepath.Join(dir, name))
		} else {
			cmd := exec.Command("go", "build", "-o", dir, "../../cmd/"+name)
			cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
			cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
			err = cmd.Run()
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "build %s: %v\n", name, err)
			return 1
		}
	}
	return m.Run()
}

// testbed has simulated hosts that share a fabric.
type testbed struct {
	t        *testing.T
	underlay *netlab.NS
	// The records are in one of these.
	consul   *consultest.Server
	records  *kubetest.Server
	registry *registry.Registry
	settings fabric.Settings
	hosts    []*host
	pods     int
}

// host is a simulated machine.
type host struct {
	*netlab.NS
	bed    *testbed
	id     fabric.ID
	ep     netip.Addr
	dir    string
	config string
	device string
	// as is a command that runs the agent with fewer rights. If empty, the agent runs as root.
	as  []string
	cmd *exec.Cmd
	log *os.File
	// cni is the CNI configuration of pods on a Kubernetes node. flanneld is set if flannel created it.
	cni       string
	flanneld  *exec.Cmd
	wireguard *exec.Cmd // the process that implements the WireGuard device
}

// pod is a network namespace that is connected to a host.
type pod struct {
	*netlab.NS
	host *host
	ip   string
	name string
}

// newEmptyTestbed creates a testbed with Consul and an underlay with two networks, but without hosts.
func newEmptyTestbed(t *testing.T) *testbed {
	t.Helper()
	return newTestbedIn(t, netlab.New(t, "underlay"), false)
}

func requireTools(t *testing.T) {
	t.Helper()
	netlab.RequireRoot(t, "ip", "bridge", "nft", "iptables", filepath.Join(cniDir, "bridge"))
}

// newTestbedIn creates an empty testbed whose underlay is an existing namespace. With acls, Consul requires tokens.
func newTestbedIn(t *testing.T, underlay *netlab.NS, acls bool) *testbed {
	t.Helper()
	b := newUnderlay(t, underlay)
	b.consul = consultest.Start(t, b.underlay, acls)
	b.registry = registry.New(b.consul.Client, fabricName)
	b.set()
	return b
}

// newUnderlay creates a testbed that has no store yet.
func newUnderlay(t *testing.T, underlay *netlab.NS) *testbed {
	t.Helper()
	requireTools(t)
	b := &testbed{t: t, underlay: underlay}
	for i := 1; i <= 2; i++ {
		// A bridge would take the lowest address of its ports. It can lose a packet when a new host changes that.
		b.underlay.Run(fmt.Sprintf("ip link add seg%d address 02:00:00:00:00:0%[1]d type bridge", i))
		b.underlay.Run(fmt.Sprintf("ip link set seg%d up", i))
		b.underlay.Run(fmt.Sprintf("ip addr add 192.168.10%d.1/24 dev seg%d", i, i))
	}
	allowForwarding(b.underlay)
	b.settings = fabric.Settings{ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16")}
	b.settings.BlockBits = 28 // 13 pods
	b.settings.Complete()
	return b
}

// newTestbed creates a testbed whose agents are running, with the hosts nom1 and k8s1 in one network and nom2 in the
// other.
func newTestbed(t *testing.T) *testbed {
	t.Helper()
	b := newEmptyTestbed(t)
	b.populate()
	return b
}

// populate creates the three hosts of [newTestbed]. The changes apply to the agents' configurations.
func (b *testbed) populate(changes ...func(config map[string]any)) {
	b.t.Helper()
	nom1, nom2, k8s1 := b.host("nomad/nom1", 1, 11, changes...), b.host("nomad/nom2", 2, 12,
		changes...), b.host("k8s/k8s1", 1, 21, changes...)
	// The firewall rules of Docker and flannel.
	nom1.Run("iptables -P FORWARD DROP")
	k8s1.flannel()
	for _, h := range []*host{nom1, nom2, k8s1} {
		h.start()
	}
	for _, h := range b.hosts {
		h.waitFor("complete list of peers",
			func(st agent.Status) bool { return len(st.Peers) == 2 && st.Incomplete == "" && len(st.Drift) == 0 })
	}
}

// step is one test on a shared testbed. It must restore the initial state.
type step[B any] struct {
	name string
	test func(*testing.T, B, []*pod)
}

// runSteps creates a pod on each host of b, and runs the steps in order. It stops after the first failure.
func runSteps[B any](t *testing.T, b *testbed, on B, steps []step[B]) {
	t.Helper()
	var pods []*pod
	for _, h := range b.hosts {
		pods = append(pods, h.pod())
	}
	for _, s := range steps {
		ok := t.Run(s.name, func(sub *testing.T) {
			b.t = sub
			s.test(sub, on, pods)
		})
		b.t = t
		if !ok {
			t.FailNow()
		}
	}
}

func allowForwarding(n *netlab.NS) {
	n.Must(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) })
}

// set writes the fabric's settings with netbridge fabric set, as an operator does.
func (b *testbed) set() {
	b.t.Helper()
	file := filepath.Join(b.t.TempDir(), "fabric.json")
	data, _ := json.Marshal(b.settings)
	if err := os.WriteFile(file, data, 0o600); err != nil {
		b.t.Fatal(err)
	}
	if b.records != nil {
		b.underlay.Run(fmt.Sprintf("%s fabric set --records-namespace %s --kubeconfig %s -f %s",
			program, netstore.Namespace, b.records.Kubeconfig(kubetest.Admin), file))
		return
	}
	cmd := exec.Command(program, "fabric", "set", "--fabric", fabricName, "--consul-address", b.consul.Address, "-f", file)
	cmd.Env = append(os.Environ(), "CONSUL_HTTP_TOKEN="+consultest.Token) // ignored without ACLs
	if out, err := cmd.CombinedOutput(); err != nil {
		b.t.Fatalf("fabric set: %v\n%s", err, out)
	}
}

// host creates a host in a network of the underlay. The changes apply to its agent's configuration.
func (b *testbed) host(id fabric.ID, segment, number int, changes ...func(config map[string]any)) *host {
	name := strings.Split(string(id), "/")[1]
	ns, ep := netlab.New(b.t, name), netip.AddrFrom4([4]byte{192, 168, byte(100 + segment), byte(number)})
	port := fmt.Sprintf("p%d", number)
	netlab.Join(ns, "eth0", b.underlay, port)
	b.underlay.Run(fmt.Sprintf("ip link set %s master seg%d", port, segment))
	ns.Run(fmt.Sprintf("ip addr add %s/24 dev eth0", ep))
	ns.Run(fmt.Sprintf("ip route add default via 192.168.10%d.1", segment))
	return b.machine(ns, id, ep, changes...)
}

// machine creates a host in an existing namespace.
func (b *testbed) machine(ns *netlab.NS, id fabric.ID, ep netip.Addr, changes ...func(config map[string]any)) *host {
	name := strings.Split(string(id), "/")[1]
	h := &host{NS: ns, bed: b, id: id, ep: ep}
	var err error
	if h.dir, err = os.MkdirTemp("", "nb-"); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = os.RemoveAll(h.dir) })
	h.config = filepath.Join(h.dir, "agent.yaml")
	c := map[string]any{
		"fabric": fabricName, "consul": map[string]any{"address": "192.168.101.1:8500"},
		"nomad":    map[string]any{"disabled": true},
		"stateDir": filepath.Join(h.dir, "state"), "socket": filepath.Join(h.dir, "sock"), "logLevel": "debug",
	}
	node := map[string]any{"kind": id.Kind(), "id": name}
	if id.Kind() == fabric.KindK8s {
		node["podCIDRs"] = []string{"10.244.1.0/24"}
	} else {
		c["cni"] = map[string]any{"configDir": filepath.Join(h.dir, "cni")}
	}
	if b.records != nil {
		delete(c, "consul")
		c["kubernetes"] = b.recordsConfig(agentAccounts[id.Kind()])
	}
	c["node"] = node
	c["device"] = "nb0"
	for _, change := range changes {
		change(c)
	}
	h.device, _ = c["device"].(string)
	data, _ := json.Marshal(c)
	if err := os.WriteFile(h.config, data, 0o600); err != nil {
		b.t.Fatal(err)
	}
	if h.log, err = os.Create(filepath.Join(h.dir, "log")); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		h.kill()
		h.killWireGuard()
		if h.device != "nb0" { // that socket is the machine's, and its process would end without it
			_ = os.Remove(h.wireguardSocket()) // if it exists
		}
		if b.t.Failed() {
			out, _ := os.ReadFile(h.log.Name())
			lines := strings.Split(string(out), "\n")
			b.t.Logf("agent of %s:\n%s", id, strings.Join(lines[max(0, len(lines)-60):], "\n"))
			if store, err := ipam.Open(filepath.Join(h.dir, "state", "ipam")); err == nil {
				entries, err := store.Entries()
				b.t.Logf("allocated addresses: %+v, error %v", entries, err)
			}
		}
		_ = h.log.Close()
	})
	b.hosts = append(b.hosts, h)
	return h
}

// flannel creates the firewall rules of flannel.
func (h *host) flannel() {
	h.Run("iptables -t nat -A POSTROUTING -s 10.244.0.0/16 ! -d 224.0.0.0/4 -j MASQUERADE --random-fully")
	h.Run("iptables -t nat -A POSTROUTING ! -s 10.244.0.0/16 -d 10.244.0.0/16 -j MASQUERADE")
}

func (h *host) start() {
	h.bed.t.Helper()
	args := append(slices.Clone(h.as), program, "agent", "--config", h.config)
	h.cmd = exec.Command(args[0], args[1:]...)
	h.cmd.Stdout, h.cmd.Stderr = h.log, h.log
	if err := h.Start(h.cmd); err != nil {
		h.bed.t.Fatalf("start the agent of %s: %v", h.id, err)
	}
}

// kill kills the agent with SIGKILL.
func (h *host) kill() {
	if h.cmd != nil {
		_ = h.cmd.Process.Kill()
		_ = h.cmd.Wait()
		h.cmd = nil
	}
}

func (h *host) status() (agent.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return agent.FetchStatus(ctx, filepath.Join(h.dir, "sock"))
}

// waitFor waits until ok returns true for the agent's status. what describes the condition.
func (h *host) waitFor(what string, ok func(agent.Status) bool) agent.Status {
	h.bed.t.Helper()
	limit := time.Now().Add(40 * time.Second)
	for {
		st, err := h.status()
		if err == nil && ok(st) {
			return st
		}
		if time.Now().After(limit) {
			h.bed.t.Fatalf("%s: no %s within 40 seconds: got status %+v, error %v", h.id, what, st, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// waitSettled waits until the agent has configured everything and reports no problem.
func (h *host) waitSettled() {
	h.bed.t.Helper()
	h.waitFor("state without problems", func(st agent.Status) bool {
		return st.Incomplete == "" && len(st.Drift) == 0 && len(st.Problems) == 0 && st.Fenced == ""
	})
}

// network returns the CNI configuration for pods on the host: the one from the agent on a Nomad client, or a plain
// bridge on a Kubernetes node.
func (h *host) network() (*libcni.NetworkConfigList, error) {
	if h.id.Kind() == fabric.KindNomad {
		return libcni.ConfListFromFile(filepath.Join(h.dir, "cni", "netbridge.conflist"))
	}
	return h.clusterNetwork()
}

func (h *host) tryPod() (*pod, error) { return h.attach(fmt.Sprint("alloc-", h.bed.pods+1)) }

// attach creates the pod of an allocation.
func (h *host) attach(allocation string) (*pod, error) {
	list, err := h.network()
	if err != nil {
		return nil, err
	}
	h.bed.pods++
	p := &pod{NS: netlab.New(h.bed.t, fmt.Sprint("pod", h.bed.pods)), host: h, name: allocation}
	cni := libcni.NewCNIConfigWithCacheDir([]string{filepath.Dir(program), cniDir}, filepath.Join(h.dir, "cache"), nil)
	err = h.Do(func() error {
		res, err := cni.AddNetworkList(context.Background(), list,
			&libcni.RuntimeConf{ContainerID: p.name, NetNS: p.Path(), IfName: "eth0"})
		if err != nil {
			return err
		}
		r, err := types.GetResult(res)
		if err == nil {
			p.ip = r.IPs[0].Address.IP.String()
		}
		return err
	})
	return p, err
}

func (h *host) pod() *pod {
	h.bed.t.Helper()
	p, err := h.tryPod()
	if err != nil {
		h.bed.t.Fatalf("create a pod on %s: %v", h.id, err)
	}
	return p
}

// sourceSeen connects over TCP, sends size bytes, and receives them back. It returns the client's address as the server
// sees it.
func sourceSeen(from, to *netlab.NS, address string, size int) (string, error) {
	var l net.Listener
	err := to.Do(func() (err error) {
		l, err = net.Listen("tcp4", address+":0")
		return err
	})
	if err != nil {
		return "", err
	}
	defer l.Close()
	seen := make(chan string, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		buf := make([]byte, size)
		for n := 0; n < size; {
			m, err := c.Read(buf[n:])
			if err != nil {
				return
			}
			n += m
		}
		_, _ = c.Write(buf)
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
		seen <- host
	}()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	c, err := from.Dial(ctx, "tcp4", l.Addr().String())
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	go func() { _, _ = c.Write(make([]byte, size)) }()
	for n, buf := 0, make([]byte, 65536); n < size; {
		m, err := c.Read(buf)
		if err != nil {
			return "", fmt.Errorf("read: got %d of %d bytes: %w", n, size, err)
		}
		n += m
	}
	return <-seen, nil
}
