package install

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// newValues returns the file that install writes for a Nomad with this many clients in the default pool.
func newValues(ch Choices, name site.Name, clients int) (*values, error) {
	stubs := slices.Repeat([]*api.NodeListStub{{NodePool: "default", Status: api.NodeStatusReady}}, clients)
	stubs = append(stubs, &api.NodeListStub{NodePool: "default", Status: api.NodeStatusDown}, &api.NodeListStub{NodePool: "a"})
	needs := platform.Values{Chart: platform.ChartValues{PodSecurityContext: map[string]*int64{"fsGroup": nil}}}
	data, err := firstValues(config.Nomad{Address: "http://nomad.example.com"}, needs, name, "abc")
	if err == nil {
		data, err = editValues(data, func(t valueTree) error { return ch.shape(t, "values.yaml", stubs) })
	}
	if err != nil {
		return nil, err
	}
	v, err := parseValues("values.yaml", data)
	if err != nil {
		return nil, err
	}
	return v, ch.check(v) // as a repeated command does
}

func TestChoicesShapeANewFile(t *testing.T) {
	for _, c := range []struct {
		choices Choices
		site    site.Name
		clients int
		want    string // the pod network, and nodePerClient and maxClients of each virtual node; or the error
	}{
		{clients: 2, want: "true true/128"},
		{clients: 100, want: "true true/200"},
		{clients: 1500, want: "true true/2000"},
		{site: "east", want: "false true/128"},
		{choices: Choices{NoPodNetwork: true, NoNodePerClient: true}, clients: 100, want: "false false/128"},
		{choices: Choices{Set: []string{"podNetwork.enabled=false", "config.virtualNodes.0.maxClients=5"}}, want: "false true/5"},
		{choices: Choices{Set: []string{"config.virtualNodes.1={name: b, nodePool: gpu}"}}, clients: 100,
			want: "true true/200 true/128"},
		{choices: Choices{Set: []string{"config.virtualNodes.0.nodePerClient=false"}}, want: "true false/128"},
		{choices: Choices{NoPodNetwork: true, ConsulAddress: "http://consul"}, want: "--no-pod-network"},
		{choices: Choices{Set: []string{"config.virtualNodes[0].name=a"}}, want: "config.virtualNodes.0.nodePool"},
		{choices: Choices{Set: []string{"config.virtualNodes.2.name=a"}}, want: "a number from 0 to 1"},
		{choices: Choices{Set: []string{"config.cluster.x=a"}}, want: "has a single value"},
		{choices: Choices{Set: []string{"config.nomad.adress=a"}}, want: "adress"},
		{choices: Choices{Set: []string{"replicas"}}, want: "KEY=VALUE"},
		{choices: Choices{Set: []string{"env=[hunter2"}}, want: "--set env: the value is not YAML"},
	} {
		v, err := newValues(c.choices, c.site, c.clients)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(v.podNetwork.On())
			for _, n := range v.config.VirtualNodes {
				got += fmt.Sprintf(" %t/%d", n.NodePerClient, n.MaxClients)
			}
		}
		if err == nil && got != c.want || !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}

func TestChoicesDoNotChangeAFile(t *testing.T) {
	v, err := newValues(Choices{Set: []string{`config.nodeLabels.example\.com/a=b`, "replicas=1"}}, "", 1)
	if err != nil {
		t.Fatal(err)
	}
	text := string(v.text)
	if v.config.NodeLabels["example.com/a"] != "b" || !strings.Contains(text, "fsGroup: null") ||
		!strings.HasSuffix(text, "prePull: true\n") {
		t.Errorf("the file lacks the label or the null, or does not end with the virtual node:\n%s", text)
	}
	for want, ch := range map[string]Choices{
		"set replicas there":                 {Set: []string{"replicas=2"}},
		"set podNetwork.consulAddress there": {ConsulAddress: "http://consul"},
		"--no-oversubscription":              {NoOversubscription: true},
		"--no-node-per-client":               {NoNodePerClient: true},
	} {
		if err := ch.check(v); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestChangedKeys(t *testing.T) {
	old, _ := decodeTree([]byte("{a: {b: 1, c: [1], d: 1}, gone: {x: 1}, nodes: [{name: a, pool: b}], env: [{value: x}]}"))
	now, _ := decodeTree([]byte("{a: {b: 1.0, c: [2], d: '1', e: null}, nodes: [{name: a}], env: [{value: hunter2}]}"))
	got, want := changedValues(old, now), []string{
		"a.c: [1] -> [2]", `a.d: 1 -> "1"`, "a.e: (not set) -> null", "env.0.value", "gone.x: 1 -> (not set)",
		`nodes.0.pool: "b" -> (not set)`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
