package cnipolicy

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

var words = strings.NewReplacer("WEB", "{matchLabels: {app: web}}", "DB", "{matchLabels: {app: db}}",
	"NOMAD", "10.77.0.0/16", "SELECTS", "{podSelector: {matchLabels: {app: web}}}",
	"BLOCK", "{ipBlock: {cidr: 10.77.0.0/16}}")

// fixFor returns the fix of the first mismatch, or "". The policies are separated by semicolons. Each is a kind, a
// namespace or "-", and the fields of its spec. Its subject is app=db, unless they have one.
func fixFor(t *testing.T, policies string, addresses netip.Prefix) string {
	var rules []rule
	for text := range strings.SplitSeq(policies, ";") {
		parts := strings.SplitN(strings.TrimSpace(text), " ", 3)
		kind, subject := parts[0], map[string]string{"NP": "podSelector", "CNP": "endpointSelector"}[parts[0]]
		if !strings.HasPrefix(parts[2], subject) && !strings.HasPrefix(parts[2], "nodeSelector") {
			parts[2] += ", " + subject + ": DB"
		}
		data := []byte(words.Replace(
			"{metadata: {namespace: '" + strings.Trim(parts[1], "-") + "'}, spec: {" + parts[2] + "}}"))
		var np networkingv1.NetworkPolicy
		var cnp ciliumPolicy
		var err error
		if kind == "NP" {
			err = yaml.UnmarshalStrict(data, &np)
		} else {
			err = yaml.Unmarshal(data, &cnp)
		}
		if err != nil {
			t.Fatal(text, err)
		}
		rules = slices.Concat(rules, kubernetesRules(&np), cnp.rules())
	}
	p := &peer{pod: pod.DeepCopy(), labels: ciliumLabels(pod, ns), addresses: addresses,
		services: []metav1.ObjectMeta{{Namespace: "shop", Name: "web", Labels: map[string]string{"app": "web"}}}}
	p.pod.Spec.Containers = []corev1.Container{{
		Ports: []corev1.ContainerPort{{Name: "http", Protocol: "TCP", ContainerPort: 80}},
	}}
	for _, m := range p.mismatches(rules) {
		return m.Fix
	}
	return ""
}

func TestMismatches(t *testing.T) {
	const (
		admitsWeb = "NP shop ingress: [{from: [SELECTS], ports: [{port: 80}]}]; "
		callsName = "NP shop egress: [{to: [SELECTS], ports: [{port: http}]}]; "
		admitsAll = "; CNP shop ingress: [{fromEntities: [all]}]"
	)
	for want, cases := range map[string][]string{
		"": {
			"NP shop policyTypes: [Ingress, Egress]",
			"NP shop ingress: [{}], egress: [{ports: [{port: 53}]}]",
			"NP shop ingress: [{from: [{podSelector: DB}]}]",
			"NP other ingress: [{from: [SELECTS, {podSelector: {}}]}]",
			"NP other ingress: [{from: [{namespaceSelector: {matchLabels: {team: b}}}, {namespaceSelector: {}, podSelector: DB}]}]",
			"NP shop ingress: [{from: [SELECTS, BLOCK], ports: [{port: named}]}], egress: [{to: [SELECTS, BLOCK]}]",
			"NP shop ingress: [{from: [SELECTS, {ipBlock: {cidr: 0.0.0.0/0, except: [10.78.0.0/16]}}]}]",
			"NP shop ingress: [{from: [SELECTS, {ipBlock: {cidr: 10.77.0.0/17}}, {ipBlock: {cidr: 10.77.128.0/17}}]}]",
			admitsWeb + "NP shop podSelector: {}, ingress: [{from: [BLOCK]}]",
			admitsWeb + "NP shop ingress: [{ports: [{port: 70, endPort: 90}]}]",
			admitsWeb + "NP shop ingress: [{from: [BLOCK], ports: [{protocol: TCP}]}]",
			admitsWeb + "CNP - ingress: [{fromEntities: [world], toPorts: [{ports: [{port: '80'}]}]}]",
			"CNP - endpointSelector: {matchLabels: {io.kubernetes.pod.namespace: shop}}, ingress: [{fromEndpoints: [WEB]}]; " +
				"NP shop podSelector: {}, ingress: [{from: [BLOCK]}]",
			callsName + "NP shop egress: [{to: [BLOCK], ports: [{port: 80}]}]",
			"NP shop egress: [{to: [SELECTS], ports: [{port: unknown}]}]",
			"CNP other ingress: [{fromEndpoints: [WEB, {}]}]",
			"CNP shop ingress: [{}, {fromEndpoints: []}, {fromEntities: [host, all]}, {toPorts: [{ports: [{port: '1'}]}]}]",
			"CNP shop ingress: [{fromEndpoints: [WEB]}, {fromCIDR: [NOMAD]}]",
			"CNP shop ingress: [{fromEndpoints: [{matchLabels: {'reserved:host': ''}}]}]",
			"CNP shop egress: [{toEntities: [cluster]}, {toCIDRSet: [{cidr: 10.0.0.0/8}]}]",
			"CNP shop egress: [{toServices: [{k8sService: {serviceName: web, namespace: other}}, {k8sServiceSelector: {selector: DB}}]}]",
			"CNP - nodeSelector: {}, ingress: [{fromEntities: [cluster]}]",
			"CNP shop ingressDeny: [{fromEndpoints: [WEB]}, {fromCIDR: [NOMAD]}]" + admitsAll,
			"CNP shop ingressDeny: [{fromCIDRSet: [{cidr: 0.0.0.0/0, except: [NOMAD]}]}, {fromCIDR: [192.0.2.1]}]" + admitsAll,
			"CNP shop ingressDeny: [{fromEntities: [all]}]" + admitsAll,
			"CNP other ingressDeny: [{fromEntities: [world]}]" + admitsAll, // nothing admits the pod there
		},
		"an ingress rule with the ipBlock 10.77.0.0/16 and the same ports, which admits": {
			"NP shop ingress: [{from: [SELECTS]}]",
			"NP shop ingress: [{from: [{podSelector: {}}]}]",
			"NP other ingress: [{from: [{namespaceSelector: {}}]}]",
			"NP other ingress: [{from: [{namespaceSelector: {matchExpressions: [{key: team, operator: Exists}]}, podSelector: WEB}]}]",
			"NP shop ingress: [{from: [SELECTS, {ipBlock: {cidr: 10.77.0.0/17}}, {ipBlock: {cidr: '::/0'}}]}]",
			"NP shop ingress: [{from: [SELECTS, {ipBlock: {cidr: NOMAD, except: [10.77.9.9/32]}}]}]",
			"NP shop ingress: [{from: [SELECTS, {ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}]",
			"NP shop ingress: [{from: [SELECTS]}, {from: [BLOCK], ports: [{protocol: TCP}]}]",
			admitsWeb + "NP shop egress: [{to: [BLOCK]}]",
			admitsWeb + "NP other ingress: [{from: [BLOCK]}]",
			admitsWeb + "NP shop podSelector: {matchLabels: {app: db, role: a}}, ingress: [{from: [BLOCK]}]",
			admitsWeb + "NP shop ingress: [{from: [BLOCK], ports: [{port: 81}, {port: 80, protocol: UDP}, {port: http}]}]",
			admitsWeb + "CNP shop ingressDeny: [{fromCIDR: [NOMAD]}]",
			admitsWeb + "CNP shop ingress: [{fromNodes: [{}], toPorts: [{ports: [{port: '80'}]}]}]",
		},
		"an egress rule with the ipBlock": {
			"NP other egress: [{to: [{namespaceSelector: {}}]}]",
			"NP shop policyTypes: [Ingress], egress: [{to: [SELECTS]}]",
		},
		"the numbers of its named ports": {
			"NP shop egress: [{to: [SELECTS, BLOCK], ports: [{port: http}]}]",
			"NP shop egress: [{ports: [{port: http}]}]",
		},
		"an ingress rule with fromCIDR": {
			"CNP shop ingress: [{fromEndpoints: [{}]}]",
			"CNP - ingress: [{fromEndpoints: [WEB]}]",
			"CNP other ingress: [{fromEndpoints: [{matchLabels: {'k8s:io.kubernetes.pod.namespace': shop}}]}]",
			"CNP other ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}]}]",
			"CNP other ingress: [{fromEntities: [cluster]}, {fromCIDRSet: [{cidrGroupRef: unknown}]}]",
			"CNP shop ingress: [{fromEndpoints: [WEB], icmps: [{fields: [{type: 8}]}]}, {icmps: [{fields: [{type: 3}]}]}]",
		},
		"an egress rule with toCIDR": {
			"CNP shop egress: [{toEndpoints: [WEB]}, {toFQDNs: [{matchPattern: '*'}]}]",
			"CNP other egress: [{toServices: [{k8sService: {serviceName: web}}]}]",
			"CNP other egress: [{toServices: [{k8sServiceSelector: {selector: WEB, namespace: shop}}]}]",
		},
		"which denies all pods on Nomad": {
			"CNP shop ingressDeny: [{fromEndpoints: [WEB]}]" + admitsAll,
			"CNP - egressDeny: [{toEntities: [cluster]}], egress: [{toEntities: [world]}]",
		},
		"CIDRSet in that rule, and except 10.77.0.0/16": {
			"CNP shop ingressDeny: [{fromEntities: [world]}]" + admitsAll,
			"CNP - egressDeny: [{toCIDR: [10.77.1.0/24]}], enableDefaultDeny: {egress: false}",
		},
	} {
		for _, policies := range cases {
			got := fixFor(t, policies, netip.MustParsePrefix("10.77.0.0/16"))
			if !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: got %q, want %q", policies, got, want)
			}
		}
	}
	for policies, want := range map[string]bool{
		"NP shop ingress: [{from: [SELECTS, BLOCK]}]":             true,
		"NP shop ingress: [{from: [SELECTS]}, {}]":                false,
		"CNP shop ingressDeny: [{fromCIDR: [NOMAD]}]" + admitsAll: false,
	} {
		got := fixFor(t, policies, netip.Prefix{})
		if strings.Contains(got, "set virtualNodes[].burstCIDR") != want || !want && got != "" {
			t.Errorf("with an unknown range, %s: got %q", policies, got)
		}
	}
}

func TestShareOfEachAddress(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	prefix := func() netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(random.IntN(32))}), 27+random.IntN(6)).Masked()
	}
	for range 5000 {
		r, p := rule{}, prefix()
		for range random.IntN(5) {
			r.blocks = append(r.blocks, block{prefix(), []netip.Prefix{prefix(), prefix()}[:random.IntN(3)]})
		}
		wantSome, wantAll := false, true
		for a := p.Addr(); p.Contains(a); a = a.Next() {
			in := slices.ContainsFunc(r.blocks, func(b block) bool {
				return b.cidr.Contains(a) && !slices.ContainsFunc(b.except, func(e netip.Prefix) bool { return e.Contains(a) })
			})
			wantSome, wantAll = wantSome || in, wantAll && in
		}
		if some, all := r.share(p); some != wantSome || all != wantAll {
			t.Fatalf("%v of %s: got %t and %t, want %t and %t", r.blocks, p, some, all, wantSome, wantAll)
		}
	}
}

// Cilium's schema has no maximum for this number. One policy that cannot be decoded fails the list of all namespaces.
func TestLargeICMPType(t *testing.T) {
	const policy = "CNP other ingress: [{fromEntities: [host], icmps: [{fields: [{type: 99999999999}]}]}]"
	if got := fixFor(t, policy, netip.MustParsePrefix("10.77.0.0/16")); got != "" {
		t.Errorf("got %q, want no mismatch", got)
	}
}
