package policy

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	kubetesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

func parse[T any](t *testing.T, text string) *T {
	var x T
	if err := yaml.UnmarshalStrict([]byte(text), &x); err != nil {
		t.Fatal(err)
	}
	return &x
}

func awaitServices(t *testing.T, e *Enforcer) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if !cache.WaitForCacheSync(ctx.Done(), e.watchServices(t.Context())) {
		t.Fatal("the enforcer still waits for the Services")
	}
}

// The cluster's DNS has none of the usual names, and its pods listen on another port.
func TestWhoMayResolve(t *testing.T) {
	pods := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	namespaces := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	server := parse[corev1.Pod](t, `{metadata: {name: a, namespace: names, labels: {app: dns, tier: base}},
  status: {podIP: 10.244.0.7}, spec: {containers: [{name: c, ports: [
    {name: udp, containerPort: 5353, protocol: UDP}, {name: tcp, containerPort: 5353, protocol: TCP}]}]}}`)
	_ = pods.Add(server)
	_ = pods.Add(parse[corev1.Pod](t, `metadata: {name: b, namespace: names, labels: {app: web}}`))
	_ = namespaces.Add(parse[corev1.Namespace](t, `metadata: {name: names, labels: {team: base}}`))
	e := &Enforcer{
		Kube: fake.NewClientset(parse[corev1.Service](t, `{metadata: {name: s, namespace: names}, spec: {
  clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP, targetPort: udp},
  {port: 53, protocol: TCP, targetPort: 5353}, {port: 9153, protocol: TCP, targetPort: 9153}]}}`)),
		NameServer: netip.MustParseAddr("169.254.20.53"),
		ClusterDNS: func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("10.96.0.53")} },
		pods:       pods, namespaces: corelisters.NewNamespaceLister(namespaces),
	}
	awaitServices(t, e)
	const udp, tcp = policyrules.ResolvesUDP, policyrules.ResolvesTCP
	check := func(rules string, want policyrules.Access) {
		t.Helper()
		policies := []*networkingv1.NetworkPolicy{
			parse[networkingv1.NetworkPolicy](t, `spec: {policyTypes: [Ingress], egress: [{}]}`),
			parse[networkingv1.NetworkPolicy](t,
				`{metadata: {namespace: shop}, spec: {policyTypes: [Egress], egress: [`+rules+`]}}`),
		}
		if got := e.resolves(policies, e.dnsTargets()); got != want {
			t.Errorf("%s: got %b, want %b", rules, got, want)
		}
		if got := e.resolves(policies[:1], nil); got != udp|tcp {
			t.Errorf("without rules for egress: got %b", got)
		}
	}
	const base = `namespaceSelector: {matchLabels: {team: base}}`
	for rules, want := range map[string]policyrules.Access{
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
	_ = pods.Delete(server)
	check(`{to: [{`+base+`, podSelector: {matchLabels: {app: dns}}}], ports: [{port: 5353}]}`, tcp)
	check(`{to: [{`+base+`, podSelector: {matchLabels: {app: web}}}]}`, 0)
}

func TestRoleOfAnEarlierRelease(t *testing.T) {
	kube := fake.NewClientset()
	kube.PrependReactor("list", "services", func(kubetesting.Action) (bool, runtime.Object, error) {
		return true, nil, apierrors.NewForbidden(corev1.Resource("services"), "", nil)
	})
	awaitServices(t, &Enforcer{Kube: kube, Log: hclog.NewNullLogger()})
}
