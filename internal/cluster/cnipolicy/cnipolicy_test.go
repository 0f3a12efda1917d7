package cnipolicy

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// test/burst tests the requests, with a real API server.

var (
	pod = &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Labels: map[string]string{"app": "web", "a.io/tier": "front"}},
		Spec:       corev1.PodSpec{ServiceAccountName: "cart"},
	}
	ns = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: map[string]string{"team": "a"}}}
)

func parse(t *testing.T, text string) *policy {
	p := &policy{}
	if err := yaml.Unmarshal([]byte(text), p); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestCilium(t *testing.T) {
	labels := func(s string) string { return "spec: {endpointSelector: {matchLabels: {" + s + "}}}" }
	expression := func(s string) string { return "spec: {endpointSelector: {matchExpressions: [{" + s + "}]}}" }
	const inShop = "\nmetadata: {namespace: shop}"
	for want, policies := range map[bool][]string{
		true: {
			"spec: {endpointSelector: {}}",
			"specs: [{endpointSelector: {matchLabels: {app: db}}}, {endpointSelector: {matchLabels: {app: web}}}]",
			labels("'k8s:app': web, 'any:a.io/tier': front"),
			labels("'k8s:io.kubernetes.pod.namespace': shop, io.cilium.k8s.namespace.labels.team: a"),
			labels("io.kubernetes.pod.namespace: other") + inShop,
			labels("io.cilium.k8s.policy.serviceaccount: cart"),
			labels("io.cilium.k8s.policy.cluster: unknown"),
			labels("'container:x': unknown"),
			expression("key: io.kubernetes.pod.namespace, operator: NotIn, values: [kube-system]"),
			expression("key: 'reserved:host', operator: DoesNotExist"),
			expression("key: app, operator: Exists"),
			expression("key: app, operator: Unknown"),
		},
		false: {
			"spec: {nodeSelector: {}}",
			labels("app: db"),
			labels("app: db, io.cilium.k8s.policy.cluster: unknown"),
			labels("'reserved:health': ''"),
			labels("io.kubernetes.pod.namespace: other"),
			labels("io.cilium.k8s.namespace.labels.other: a"),
			labels("io.cilium.k8s.policy.serviceaccount: other"),
			expression("key: 'k8s:app', operator: NotIn, values: [web]"),
			expression("key: app, operator: DoesNotExist"),
			expression("key: other, operator: Exists"),
		},
	} {
		for _, text := range policies {
			if ciliumSelects(parse(t, text), pod, ns) != want {
				t.Errorf("%s: want %t", text, want)
			}
		}
	}
}

func TestCalico(t *testing.T) {
	for want, selectors := range map[bool][]string{
		true: {
			``, ` `, `all()`, `app == 'web'`, `app=="web"&&has(a.io/tier)`, `other != 'x'`, `!has(other)`,
			`app in {'db', "web"}`, `other not in {'x'}`, `app not in {}`, `app contains 'e'`, `app starts with 'w'`,
			`app ends with 'b'`, `has(app) || has(x) && has(y)`, `!(app == 'db' || app == '&&')`,
			`projectcalico.org/namespace == 'shop' && projectcalico.org/orchestrator == 'k8s'`, `pcns.team == 'a'`,
			// These cannot be evaluated.
			`pcsa.role == 'x'`, `!(pcsa.role != 'x')`, `has(projectcalico.org/new)`, `global()`, `app ~ 'db'`, `app ==`,
			`app == 'db`, `app == db`, `(app == 'db'`, `app == 'db')`, `app in {'db'`, `app in {'a' 'b'}`, `has()`,
			strings.Repeat("(", 1<<20),
		},
		false: {
			`!all()`, `app == 'db'`, `other == ''`, `app != 'web'`, `has(other)`, `app in {'db'}`, `app in {}`,
			`app not in {'web'}`, `app contains 'x'`, `other starts with ''`, `app ends with 'w'`,
			`(has(app) || has(x)) && has(y)`, `!has(app) && has(x)`, `projectcalico.org/serviceaccount == 'other'`,
			`projectcalico.org/namespace not in {'shop'}`,
		},
	} {
		for _, selector := range selectors {
			p := &policy{}
			if p.Spec.Selector = selector; calicoSelects(p, pod, ns) != want {
				t.Errorf("%.80s: want %t", selector, want)
			}
		}
	}
	for text, want := range map[string]bool{
		`spec: {namespaceSelector: "projectcalico.org/name == 'shop' && team == 'a'"}`: true,
		`spec: {namespaceSelector: "team == 'b'", selector: "all()"}`:                  false,
		`spec: {serviceAccountSelector: "role == 'x'"}`:                                true,
	} {
		if calicoSelects(parse(t, text), pod, ns) != want {
			t.Errorf("%s: want %t", text, want)
		}
	}
}
