package policycompile

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func addressOf(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 1, byte(n >> 8), byte(n)}) }

// largeInput has 5,000 pods. The first is in the namespace "quiet", and the others in "busy". 100 are local.
func largeInput(t *testing.T, policies int, rule func(int) string) Input {
	in := Input{Owners: map[netip.Addr]*Pod{}, Policies: map[string][]*Policy{}}
	for n := range 5000 {
		in.Owners[addressOf(n)] = &Pod{Namespace: "busy", labels: newLabelSet(map[string]string{"app": fmt.Sprint("a", n/5)})}
		if n < 100 {
			in.Local = append(in.Local, addressOf(n))
		}
	}
	in.Owners[addressOf(0)].Namespace = "quiet"
	add := func(namespace, rule string) {
		p, _ := NewPolicy(parse[networkingv1.NetworkPolicy](t,
			`{metadata: {namespace: `+namespace+`}, spec: {policyTypes: [Ingress], ingress: [`+rule+`]}}`))
		in.Policies[namespace] = append(in.Policies[namespace], p)
	}
	add("quiet", `{from: [{namespaceSelector: {}}]}`)
	for n := range policies {
		add("busy", rule(n))
	}
	return in
}

func TestBudgetOfANamespace(t *testing.T) {
	netlab.RequireRoot(t)
	const app, others = `{podSelector: {matchLabels: {app: a%[1]d}}}`,
		`{podSelector: {matchExpressions: [{key: app, operator: NotIn, values: [a%[1]d]}]}}`
	for _, c := range []struct{ name, rule, refusal string }{
		{"a peer each", `{from: [` + app + `]}`, ""},
		{"a peer and a port each", `{from: [` + app + `], ports: [{port: %[1]d}]}`, ""},
		{"all pods on each port", `{from: [` + app + `, {namespaceSelector: {}}], ports: [{port: %[1]d}]}`, ""},
		{"most pods on each port", `{from: [` + others + `], ports: [{port: %[1]d}]}`, "elements"},
		{"nested ports", `{from: [{podSelector: {}}], ports: [{port: %[1]d, endPort: 3%04[1]d}]}`, "too long"},
	} {
		t.Run(c.name, func(t *testing.T) {
			out := Compile(largeInput(t, 1000, func(n int) string { return fmt.Sprintf(c.rule, n+1) }))
			admitted := 100
			if err := out.Refused["busy"]; (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Fatalf("got the refusal %v, want %q", err, c.refusal)
			} else if err != nil {
				admitted = 1
			}
			if len(out.Gate) != admitted || out.Gate[addressOf(0)]&policytable.Checked == 0 || admitted == 1 && len(out.Program.Sets) != 1 {
				t.Errorf("got %d pods and %d sets, want %d pods", len(out.Gate), len(out.Program.Sets), admitted)
			}
			for name, chain := range out.Program.Chains {
				if len(chain.Rules) > maxLookups {
					t.Errorf("%s has %d rules", name, len(chain.Rules))
				}
			}
			w := &policytable.Writer{Bridge: "none"}
			netlab.New(t, "client").Must(func() error { return load(w, out) })
		})
	}
}

func TestPodsChangeOnlyElements(t *testing.T) {
	in := largeInput(t, 30, func(n int) string {
		return fmt.Sprintf(`{from: [{podSelector: {matchLabels: {app: a%d}}}], ports: [{port: %d}]}`, n, 80+n%2)
	})
	before := Compile(in).Program
	slices.Reverse(in.Policies["busy"])
	if again := Compile(in).Program; !reflect.DeepEqual(before, again) {
		t.Error("the program depends on the order of its input")
	}
	in.Owners[addressOf(6000)], in.Local = in.Owners[addressOf(7)], append(in.Local, addressOf(6000))
	delete(in.Owners, addressOf(120))
	after := Compile(in).Program
	if !reflect.DeepEqual(before.Chains, after.Chains) || reflect.DeepEqual(before.Sets, after.Sets) ||
		!slices.Equal(slices.Sorted(maps.Keys(before.Sets)), slices.Sorted(maps.Keys(after.Sets))) {
		t.Error("want the same chains and sets, with other elements")
	}
}

// A pod that no scheduler takes costs nothing.
func TestUnplacedPod(t *testing.T) {
	if pod, bytes := NewPod(parse[corev1.Pod](t, `metadata: {labels: {a: b}}`)); pod != nil || bytes != 0 {
		t.Errorf("got %v of %d bytes", pod, bytes)
	}
}
