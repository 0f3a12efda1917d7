package policycompile

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/packetlab"
)

// engine is kube-network-policies, the reference of SIG Network. It judges the packets of a device of its own.
type engine struct {
	t                          *testing.T
	device                     packetlab.Device
	pods, policies, namespaces cache.Store
}

func must(t testing.TB, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

func startEngine(t *testing.T, ns *netlab.NS) engine {
	kube := fake.NewClientset() // stays empty: the test fills the caches itself, so that it need not wait for them
	all := informers.NewSharedInformerFactory(kube, 0)
	pods, policies, namespaces := all.Core().V1().Pods(), all.Networking().V1().NetworkPolicies(), all.Core().V1().Namespaces()
	c, err := networkpolicy.NewController(kube, policies, namespaces, pods, nil, nil, nil, nil,
		networkpolicy.Config{QueueID: 100, NodeName: "(none)"})
	must(t, err)
	all.Start(t.Context().Done())
	go func() { _ = c.Run(t.Context()) }() // after an error, the wait below fails
	e := engine{t, packetlab.NewDevice(t, ns, "engine"), pods.Informer().GetStore(), policies.Informer().GetStore(),
		namespaces.Informer().GetStore()}
	ns.Run("ip rule add iif engine lookup 100")
	ns.Run("ip route add default dev engine table 100")
	ns.Run("iptables -A FORWARD -i engine -j NFQUEUE --queue-num 100")
	e.await("the engine's start", func() bool {
		e.device.Send(unrelated, 0)
		time.Sleep(50 * time.Millisecond)
		_, found := e.device.Receive()
		return found
	})
	return e
}

func (e engine) await(what string, done func() bool) {
	for end := time.Now().Add(time.Minute); !done(); {
		if time.Now().After(end) {
			e.t.Fatal("timed out waiting for ", what)
		}
	}
}

var unrelated = packetlab.Packet{
	From: netip.MustParseAddrPort("192.0.2.1:1"), To: netip.MustParseAddrPort("192.0.2.2:2"), Protocol: unix.IPPROTO_UDP,
}

// judge returns the verdicts. The engine keeps the order, so a last packet that always passes ends the wait.
func (e engine) judge(packets []packetlab.Packet) []bool {
	for i, p := range append(packets, unrelated) {
		e.device.Send(p, uint16(i+1))
	}
	passed := make([]bool, len(packets)+2)
	e.await("the engine's verdicts", func() bool {
		id, found := e.device.Receive()
		if passed[id] = true; !found {
			time.Sleep(time.Millisecond)
		}
		return passed[len(packets)+1]
	})
	return passed[1:]
}

// input returns the engine's objects as the input of the compiler.
func (e engine) input() Input {
	in := Input{Owners: map[netip.Addr]*Pod{}, Namespaces: map[string]*Namespace{}, Policies: map[string][]*Policy{}}
	for _, x := range e.pods.List() {
		pod, _ := NewPod(x.(*corev1.Pod))
		if in.Owners[pod.Address] = pod; packetlab.Local.Contains(pod.Address) {
			in.Local = append(in.Local, pod.Address)
		}
	}
	for _, x := range e.namespaces.List() {
		in.Namespaces[x.(*corev1.Namespace).Name], _ = NewNamespace(x.(*corev1.Namespace))
	}
	for _, x := range e.policies.List() {
		object := x.(*networkingv1.NetworkPolicy)
		policy, _ := NewPolicy(object)
		in.Policies[object.Namespace] = append(in.Policies[object.Namespace], policy)
	}
	return in
}

// dice writes random objects as YAML.
type dice struct{ *rand.Rand }

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// list sometimes has more items than a chain has lookups.
func (d dice) list(item func() string) string {
	items := make([]string, pick(d, 0, 1, 1, 1, 2, 2, 3, 11))
	for i := range items {
		items[i] = item()
	}
	return "[" + strings.Join(items, ", ") + "]"
}

func (d dice) labels() string {
	return pick(d, "", "a: p, ", "a: q, ", `a: "", `) + pick(d, "", "a.b: p, ", "a.b: r, ") + pick(d, "", "ab: p, ", "ab: q, ")
}

func (d dice) selector(more string) string {
	key := pick(d, "a", "a.b", "ab")
	expression := "{key: " + key + ", operator: " + pick(d, "In, values: [p, r]", "NotIn, values: [q]", "Exists", "DoesNotExist") + "}"
	return fmt.Sprintf("{matchLabels: {%s}, matchExpressions: [%s]}",
		pick(d, "", key+": p, ", d.labels())+more, pick(d, "", expression))
}

func (d dice) peer() string {
	pods, namespaces := "podSelector: "+d.selector(""), "namespaceSelector: "+d.selector("")
	return "{" + pick(d, pods, namespaces, pods+", "+namespaces, "ipBlock: {cidr: "+pick(d,
		"0.0.0.0/0, except: [10.0.0.0/8]", "0.0.0.0/0, except: [0.0.0.0/5, 128.0.0.0/1, 10.1.0.4/30]", `"::/0"`, "128.0.0.0/1",
		"10.2.0.0/28, except: [10.2.0.4/30, 10.2.0.4/31, 10.2.0.8/32]", fmt.Sprint(d.address(), "/", 29+d.IntN(4)),
		fmt.Sprint(d.address(), "/32"))+"}") + "}"
}

func (d dice) protocol() string { return "protocol: " + pick(d, "TCP", "TCP", "UDP", "SCTP") }
func (d dice) number() uint16   { return pick[uint16](d, 1, 79, 80, 81, 82, 443, 65534, 65535) }

func (d dice) port() string {
	a, b := d.number(), d.number()
	return "{" + d.protocol() + pick(d, "", ", port: web", ", port: dns", fmt.Sprint(", port: ", a), fmt.Sprint(", port: ", b),
		fmt.Sprint(", port: ", min(a, b), ", endPort: ", max(a, b))) + "}"
}

// policy selects only local pods. The engine would also apply the policies of the others.
func (d dice) policy() string {
	rules := func(key string) string {
		rule := func() string { return fmt.Sprintf("{%s: %s, ports: %s}", key, d.list(d.peer), d.list(d.port)) }
		return pick(d, "null", "["+rule()+"]", "["+rule()+", "+rule()+"]")
	}
	return fmt.Sprintf(`{metadata: {name: p%d, namespace: n%d}, spec: {podSelector: %s, policyTypes: [%s], ingress: %s, egress: %s}}`,
		d.IntN(4), d.IntN(3), d.selector("side: s1"), pick(d, "Ingress", "Egress", "Ingress, Egress"), rules("from"), rules("to"))
}

const podsOfASide = 12

// pod is local on side 1.
func (d dice) pod(side, n int) string {
	container := func() string {
		return fmt.Sprintf("{ports: [{name: %s, containerPort: %d, %s}]}", pick(d, "web", "dns"), d.number(), d.protocol())
	}
	return fmt.Sprintf(`{metadata: {name: p%d-%d, namespace: n%d, labels: {%s side: s%[1]d}},
		status: {podIPs: [{ip: 10.%[1]d.0.%[2]d}]}, spec: {nodeName: a, containers: %[5]s}}`, side, n, n%3, d.labels(), d.list(container))
}

func (d dice) address() netip.Addr {
	return netip.AddrFrom4([4]byte{pick[byte](d, 10, 10, 10, 10, 10, 3, 203), pick[byte](d, 1, 2), 0, byte(1 + d.IntN(podsOfASide))})
}

func load(w *policytable.Writer, out Output) error {
	_, err := w.Read()
	return errors.Join(err, w.Prepare(out.Program), w.Switch(out.Program, out.Gate), w.Sweep(out.Program))
}

// TestAgreesWithTheEngine changes a random cluster step by step. POLICY_SEED chooses another one.
func TestAgreesWithTheEngine(t *testing.T) {
	netlab.RequireRoot(t, "iptables", "nft")
	netlab.Apart(t, func(t *testing.T) {
		seed, err := strconv.ParseUint(cmp.Or(os.Getenv("POLICY_SEED"), "1"), 10, 64)
		must(t, err)
		ns, d := netlab.Current(t, "client"), dice{rand.New(rand.NewPCG(seed, 0))}
		router, e, w := packetlab.NewRouter(t, ns), startEngine(t, ns), &policytable.Writer{Bridge: packetlab.Bridge}
		listing := func() string { return ns.Run("nft --handle list table ip " + policytable.Name) }
		verdicts := map[bool]int{}
		for round := range 40 {
			for n := range 2 * podsOfASide {
				if pod := parse[corev1.Pod](t, d.pod(1+n%2, 1+n/2)); round == 0 || d.IntN(5) == 0 {
					must(t, e.pods.Add(pod))
				} else if n%2 == 1 && d.IntN(20) == 0 {
					must(t, e.pods.Delete(pod))
				}
			}
			must(t, e.namespaces.Add(parse[corev1.Namespace](t, fmt.Sprintf("metadata: {name: n%d, labels: {%s}}", round%3, d.labels()))))
			for range 6 * (1 - round%2) {
				must(t, pick(d, e.policies.Add, e.policies.Add, e.policies.Add, e.policies.Delete)(parse[networkingv1.NetworkPolicy](t, d.policy())))
			}
			must(t, load(w, Compile(e.input())))
			for range 10 {
				packets := make([]packetlab.Packet, 50)
				for i := range packets {
					from, to := d.address(), d.address()
					for !packetlab.Local.Contains(from) && !packetlab.Local.Contains(to) {
						from, to = d.address(), d.address()
					}
					packets[i] = packetlab.Packet{
						From: netip.AddrPortFrom(from, uint16(1000+verdicts[true]+verdicts[false]+i)), To: netip.AddrPortFrom(to, d.number()),
						Protocol: pick[uint8](d, unix.IPPROTO_TCP, unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_SCTP, unix.IPPROTO_ICMP),
					}
				}
				for i, want := range e.judge(packets)[:len(packets)] {
					if verdicts[want]++; router.Passes(packets[i]) != want {
						objects, _ := yaml.Marshal([][]any{e.namespaces.List(), e.pods.List(), e.policies.List()})
						t.Fatalf("seed %d, round %d: the engine's verdict on %v is %t\n%s\n%s", seed, round, packets[i], want, objects, listing())
					}
				}
			}
			switch before := listing(); round % 10 {
			case 3: // the agent restarts
				w = &policytable.Writer{Bridge: packetlab.Bridge}
				if must(t, load(w, Compile(e.input()))); listing() != before {
					t.Fatalf("a new writer has changed the table from\n%s\nto\n%s", before, listing())
				}
			case 6: // the operator saves the rules, and loads them again
				file := t.TempDir() + "/rules"
				must(t, os.WriteFile(file, []byte("delete table ip "+policytable.Name+"\n"+before), 0o600))
				ns.Run("nft -f " + file)
			case 8:
				ns.Run("nft flush table ip " + policytable.Name)
			}
		}
		if t.Log(verdicts); min(verdicts[true], verdicts[false]) < 1000 {
			t.Error("too few verdicts of one kind")
		}
	})
}
