package policycompile

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

func parse[T any](t *testing.T, text string) *T {
	var x T
	if err := yaml.UnmarshalStrict([]byte(text), &x); err != nil {
		t.Fatal(err)
	}
	return &x
}

// The cluster's DNS has none of the usual names, and its pods listen on another port.
func TestWhoMayResolve(t *testing.T) {
	server, _ := NewPod(parse[corev1.Pod](t, `{metadata: {name: a, namespace: names, labels: {app: dns, tier: base}},
  status: {podIP: 10.244.0.7}, spec: {containers: [{name: c, ports: [
    {name: udp, containerPort: 5353, protocol: UDP}, {name: tcp, containerPort: 5353, protocol: TCP}]}]}}`))
	other, _ := NewPod(parse[corev1.Pod](t, `{metadata: {name: b, namespace: names, labels: {app: web}}, spec: {nodeName: a}}`))
	namespace, _ := NewNamespace(parse[corev1.Namespace](t, `metadata: {name: names, labels: {team: base}}`))
	service, _ := NewService(parse[corev1.Service](t, `{metadata: {name: s, namespace: names}, spec: {
  clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP, targetPort: udp},
  {port: 53, protocol: TCP, targetPort: 5353}, {port: 9153, protocol: TCP, targetPort: 9153}]}}`))
	pods, own := map[string][]*Pod{"names": {other, server}}, netip.MustParseAddr("10.77.0.2")
	servers := []netip.Addr{netip.MustParseAddr("169.254.20.53"), netip.MustParseAddr("10.96.0.53")}
	const udp, tcp = policytable.ResolvesUDP, policytable.ResolvesTCP
	resolves := func(policies ...*Policy) policytable.Flags {
		return (udp | tcp) & Compile(Input{
			Owners: map[netip.Addr]*Pod{own: {Namespace: "shop"}}, Local: []netip.Addr{own},
			Namespaces: map[string]*Namespace{"names": namespace}, Policies: map[string][]*Policy{"shop": policies},
			DNS: DNSTargets(servers, []*Service{service}, pods),
		}).Gate[own]
	}
	ingress, _ := NewPolicy(parse[networkingv1.NetworkPolicy](t, `spec: {policyTypes: [Ingress], egress: [{}]}`))
	if got := resolves(ingress); got != udp|tcp {
		t.Errorf("without rules for egress: got %b", got)
	}
	check := func(rules string, want policytable.Flags) {
		t.Helper()
		egress, _ := NewPolicy(parse[networkingv1.NetworkPolicy](t,
			`{metadata: {namespace: shop}, spec: {policyTypes: [Egress], egress: [`+rules+`]}}`))
		if got := resolves(ingress, egress); got != want {
			t.Errorf("%s: got %b, want %b", rules, got, want)
		}
	}
	const base = `namespaceSelector: {matchLabels: {team: base}}`
	for rules, want := range map[string]policytable.Flags{
		``:                                     0,
		`{}`:                                   udp | tcp,
		`{ports: [{port: 53, protocol: UDP}]}`: udp,
		`{ports: [{port: 53}]}`:                tcp,
		`{ports: [{protocol: UDP}]}`:           udp,
		`{ports: [{port: 1, endPort: 53}]}`:    tcp,
		`{ports: [{port: 1, endPort: 52}, {port: 443}, {port: 9153}, {port: other}]}`: 0,

		`{to: [{` + base + `}]}`: udp | tcp,
		`{to: [{` + base + `}], ports: [{port: udp, protocol: UDP}]}`:      udp,
		`{to: [{` + base + `}], ports: [{port: 5353}]}`:                    tcp,
		`{to: [{` + base + `, podSelector: {matchLabels: {tier: base}}}]}`: udp | tcp,
		`{to: [{` + base + `, podSelector: {matchLabels: {app: web}}}]}`:   0,
		`{to: [{namespaceSelector: {matchLabels: {team: shop}}}]}`:         0,
		`{to: [{podSelector: {matchLabels: {app: dns}}}]}`:                 0,

		`{to: [{ipBlock: {cidr: 10.96.0.53/32}}]}`:                                       udp | tcp,
		`{to: [{ipBlock: {cidr: 10.244.0.0/16}}]}`:                                       udp | tcp,
		`{to: [{ipBlock: {cidr: 169.254.20.53/32}}]}`:                                    udp | tcp,
		`{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8, 169.254.0.0/16]}}]}`:     0,
		`{to: [{ipBlock: {cidr: 192.0.2.53/32}}], ports: [{port: 53}]}`:                  0,
		`{to: [{` + base + `}], ports: [{port: 80}]}, {to: [{ipBlock: {cidr: "::/0"}}]}`: 0,
	} {
		check(rules, want)
	}
	pods["names"] = []*Pod{other}
	check(`{to: [{`+base+`, podSelector: {matchLabels: {app: dns}}}], ports: [{port: 5353}]}`, tcp)
	check(`{to: [{`+base+`, podSelector: {matchLabels: {app: web}}}]}`, 0)
}
