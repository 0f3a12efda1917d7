package policycompile

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/packetlab"
)

// onePod has a local pod with a policy.
func onePod(t *testing.T, spec networkingv1.NetworkPolicySpec) Input {
	spec.PolicyTypes = []networkingv1.PolicyType{"Ingress", "Egress"}
	object := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}, Spec: spec}
	p, size := NewPolicy(object)
	if size > PolicyBytes || object.Size() > 1400<<10 {
		t.Fatalf("the policy takes %d bytes, and %d in etcd", size, object.Size())
	}
	return Input{
		Owners: map[netip.Addr]*Pod{addressOf(2): {Namespace: "a"}}, Local: []netip.Addr{addressOf(2)},
		Policies: map[string][]*Policy{"a": {p}},
	}
}

func specOf(t *testing.T, text string) networkingv1.NetworkPolicySpec {
	return *parse[networkingv1.NetworkPolicySpec](t, text)
}

// cpu does not count the waits on a loaded machine.
func cpu(t *testing.T, f func()) time.Duration {
	var a, b unix.Timespec
	must(t, unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &a))
	f()
	must(t, unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &b))
	return time.Duration(b.Nano() - a.Nano()).Round(time.Millisecond)
}

const eachKind = `{egress: [{to: [{podSelector: {}}, {ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 80}, {port: web}]}]}`

func TestListings(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables")
	ns, out := netlab.New(t, "client"), Compile(onePod(t, specOf(t, eachKind)))
	ns.Must(func() error { return load(&policytable.Writer{Bridge: "nbr0"}, out) })
	nftlab.CheckListings(t, ns)
}

func TestSavedRulesetOfDebian13(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables")
	old, current, out := nftlab.Debian12.Command(t), nftlab.Debian13.Command(t), Compile(onePod(t, specOf(t, eachKind)))
	agent := func() error { return load(&policytable.Writer{Bridge: "nbr0"}, out) }
	ns, file := netlab.New(t, "client"), t.TempDir()+"/nftables.conf"
	kubeProxy := []string{"add table ip kube-proxy ; add chain ip kube-proxy c ; add rule ip kube-proxy c accept",
		"--json list sets ip", "--json list chains ip", "list ruleset"}
	ns.Must(agent)
	for _, line := range kubeProxy {
		ns.Run(old + line)
	}
	must(t, os.WriteFile(file, []byte(ns.Run(current+"list table ip "+policytable.Name)+"\n"), 0o600))
	rebooted := netlab.New(t, "rebooted")
	rebooted.Run(current + "-f " + file)
	rebooted.Must(agent)
	for _, line := range kubeProxy {
		if _, err := rebooted.Try(strings.Fields(old + line)...); err != nil {
			t.Errorf("nft 1.0.6 %s: %.300v", line, err)
		}
	}
}

func TestManyPortsAreRefused(t *testing.T) {
	ports := make([]networkingv1.NetworkPolicyPort, 65000)
	for i := range ports {
		ports[i].Port = new(intstr.FromInt(i + 1))
	}
	in := onePod(t, networkingv1.NetworkPolicySpec{Egress: []networkingv1.NetworkPolicyEgressRule{{Ports: ports}}})
	if Compile(in).Refused["a"] == nil {
		t.Error("each pass would take over a second")
	}
}

func TestLongKeysCountAsMoreSteps(t *testing.T) {
	prefix, labels := strings.Repeat(strings.Repeat("a", 60)+".", 4)+"io/"+strings.Repeat("k", 55), map[string]string{}
	for i := range 500 {
		labels[fmt.Sprint(prefix, i)] = ""
	}
	var slow metav1.LabelSelector
	for i := range 1000 {
		slow.MatchExpressions = append(slow.MatchExpressions,
			metav1.LabelSelectorRequirement{Key: fmt.Sprint(prefix, i, "x"), Operator: "DoesNotExist"})
	}
	// With more than maxLookups peers, the slow one is joined with others, and is evaluated for each port.
	rules := []networkingv1.NetworkPolicyIngressRule{{
		From: []networkingv1.NetworkPolicyPeer{{PodSelector: &slow}}, Ports: []networkingv1.NetworkPolicyPort{{}},
	}}
	for i := range 600 {
		r := networkingv1.NetworkPolicyIngressRule{Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromInt(i + 1))}}}
		for j := range 9 {
			r.From = append(r.From, networkingv1.NetworkPolicyPeer{
				PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"a": fmt.Sprint(i*9 + j)}},
			})
		}
		rules = append(rules, r)
	}
	in := onePod(t, networkingv1.NetworkPolicySpec{Ingress: rules})
	for i := range 20 {
		in.Owners[addressOf(1000+i)] = &Pod{Namespace: "a", labels: newLabelSet(labels)}
	}
	// A refusal for short keys is the measure of this machine.
	usual := largeInput(t, 1000, func(n int) string {
		return fmt.Sprintf(`{from: [{podSelector: {matchExpressions: [{key: k%d, operator: Exists}]}}]}`, n)
	})
	took, measure := cpu(t, func() { Compile(in) }), cpu(t, func() { Compile(usual) })
	if t.Log(took, measure); took > 10*measure {
		t.Errorf("a pass takes %v, and %v with short keys", took, measure)
	}
}

func TestForeignPodsLeaveTheBudget(t *testing.T) {
	in := onePod(t, specOf(t, `{egress: [{ports: [{port: dns}, {port: grpc}, {port: http}, {port: https}, {port: metrics}]}]}`))
	spec := corev1.PodSpec{NodeName: "n", Containers: make([]corev1.Container, portsOfOneName)}
	for i := range spec.Containers {
		for n, name := range []string{"dns", "grpc", "http", "https", "metrics"} {
			spec.Containers[i].Ports = append(spec.Containers[i].Ports, corev1.ContainerPort{Name: name, ContainerPort: int32(10*i + n)})
		}
	}
	foreign, size := NewPod(&corev1.Pod{Spec: spec})
	for i := range PodBytes / size {
		in.Owners[addressOf(1000+i)] = foreign
	}
	if err := Compile(in).Refused["a"]; err != nil {
		t.Errorf("the pods of b isolate a: %v", err)
	}
}

func TestServiceLeadsToNoOtherPortOfTheNameServer(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables")
	ns, server := netlab.New(t, "client"), netip.MustParseAddr("10.9.9.53")
	router := packetlab.NewRouter(t, ns)
	ns.Run("ip link set lo up")
	ns.Run("ip address add 10.9.9.53/32 dev lo")
	ns.Run("iptables -t nat -A PREROUTING -d 10.96.0.77 -p udp --dport 53 -j DNAT --to 10.9.9.53:8125")
	in := onePod(t, specOf(t, `{egress: [{ports: [{port: 53, protocol: UDP}]}]}`))
	in.DNS = DNSTargets([]netip.Addr{server}, nil, nil)
	out := Compile(in)
	out.Gate[server] = policytable.NameServer
	out.Gate[addressOf(2)] |= policytable.Confined
	ns.Must(func() error { return load(&policytable.Writer{Bridge: packetlab.Bridge}, out) })
	var l net.PacketConn
	ns.Must(func() (err error) { l, err = net.ListenPacket("udp4", ":8125"); return err })
	defer l.Close()
	for _, to := range []string{"10.9.9.53:8125", "10.96.0.77:53"} {
		router.Passes(packetlab.Packet{
			From: netip.AddrPortFrom(addressOf(2), 1), To: netip.MustParseAddrPort(to), Protocol: unix.IPPROTO_UDP,
		})
		must(t, l.SetReadDeadline(time.Now().Add(time.Second)))
		if _, _, err := l.ReadFrom(make([]byte, 99)); err == nil {
			t.Errorf("a sandbox reaches port 8125 of its client through %s", to)
		}
	}
}

// A reload brings back an old peer, and leaves the fixed chains and maps as they were.
func TestReloadIsNoticed(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables")
	ns, w := netlab.New(t, "client"), &policytable.Writer{Bridge: packetlab.Bridge}
	router, file := packetlab.NewRouter(t, ns), t.TempDir()+"/nftables.conf"
	in := onePod(t, specOf(t, `{egress: [{to: [{podSelector: {}}]}]}`))
	for i := range 5000 {
		in.Owners[addressOf(1000+i)] = &Pod{Namespace: "a"}
	}
	ns.Must(func() error { return load(w, Compile(in)) })
	must(t, os.WriteFile(file, []byte("flush ruleset\n"+ns.Run("nft list ruleset")+"\n"), 0o600))
	delete(in.Owners, addressOf(1000))
	w = &policytable.Writer{Bridge: packetlab.Bridge}
	ns.Must(func() error { return load(w, Compile(in)) })
	ns.Run("nft -f " + file)
	ns.Must(func() error { return load(w, Compile(in)) })
	if router.Passes(packetlab.Packet{
		From: netip.AddrPortFrom(addressOf(2), 1), To: netip.AddrPortFrom(addressOf(1000), 1), Protocol: unix.IPPROTO_UDP,
	}) {
		t.Error("a deleted peer is allowed after a pass of the agent")
	}
}

// The CNI plugin calls Isolate for each allocation, also for those of other Nomad jobs.
func TestIsolateBesideManyFlows(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables")
	ns := netlab.New(t, "client")
	router := packetlab.NewRouter(t, ns)
	out := Compile(onePod(t, specOf(t, `{egress: [{}]}`)))
	ns.Must(func() error { return load(&policytable.Writer{Bridge: packetlab.Bridge}, out) })
	ns.Run("sysctl net.netfilter.nf_conntrack_udp_timeout=600")
	for i := range 30000 {
		router.Passes(packetlab.Packet{
			From: netip.AddrPortFrom(addressOf(2), 1), To: netip.AddrPortFrom(addressOf(1000), uint16(i+1)), Protocol: unix.IPPROTO_UDP,
		})
	}
	// Without a filter in the kernel, each flow is an allocation.
	isolate := func(n int) { ns.Must(func() error { return policytable.Isolate(packetlab.Bridge, addressOf(n)) }) }
	count := func() string { return strings.TrimSpace(ns.Run("sysctl -n net.netfilter.nf_conntrack_count")) }
	if n := testing.AllocsPerRun(1, func() { isolate(3) }); n > 20000 || count() != "30000" {
		t.Errorf("another address takes %.0f allocations, and leaves %s flows", n, count())
	}
	if isolate(1000); count() != "0" {
		t.Errorf("%s flows to the address are left", count())
	}
}
