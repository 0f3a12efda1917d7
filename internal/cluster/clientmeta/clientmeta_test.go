package clientmeta

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var network = PodNetwork{"test", []string{"pods"}}

func TestReportSetsOnlyItsOwnKeys(t *testing.T) {
	bad := map[string]string{
		"rack": "x", translate.AgentMeta: "99", translate.PoliciesMeta: "x", readiness.NamespacesPrefix + "other": "x",
		netstore.AddressesMeta: strings.Repeat("10.77.0.0/25 ", 1000) + "10.77.0.0/25",
	}
	report := &readiness.Report{Network: &readiness.NetworkReport{Cause: strings.Repeat("\x1b\n", 1000), Meta: bad}}
	for key, value := range Of(nomadclients.ClientInfo{}, report, network, nil) {
		if bad[key] != "" || len(value) > 2*mostCause || strings.ContainsAny(value, "\x1b\n") {
			t.Errorf("got %s = %q", key, value)
		}
	}
}

func TestProblems(t *testing.T) {
	type client = nomadclients.ClientInfo
	earlier := client{Agent: "6", Meta: map[string]string{"netbridge": "ready"}}
	current := client{Agent: "6", Meta: map[string]string{"netbridge": "ready", readiness.RelayedMeta: "true"}}
	silent, changed := &readiness.Report{}, &readiness.Report{Runtimes: readiness.Runtimes{Changed: "a.hcl"}}
	for name, c := range map[string]struct {
		client  client
		report  *readiness.Report
		network PodNetwork
		problem readiness.Problem
		want    string
	}{
		"an earlier netbridge":         {earlier, silent, network, readiness.Network, "deleted"},
		"an earlier agent":             {current, nil, network, readiness.Network, "deleted"},
		"netbridge is down":            {current, silent, network, readiness.Network, "set"},
		"netbridge has never run":      {client{}, silent, network, readiness.Network, "set"},
		"another cluster's network":    {current, silent, PodNetwork{}, readiness.Network, "kept"},
		"a new client needs a restart": {client{}, changed, network, readiness.Runtime, "set"},
		"an upgrade has written files": {earlier, changed, network, readiness.Runtime, "kept"},
	} {
		got := "kept"
		if value, has := Of(c.client, c.report, c.network, nil)[string(c.problem)]; value != "" {
			got = "set"
		} else if has {
			got = "deleted"
		}
		if got != c.want {
			t.Errorf("%s: the key is %s, want %s", name, got, c.want)
		}
	}
}

// The mark lets nomad-setup narrow the token. The leader of the network's own cluster may still be of an earlier release.
func TestAnotherClusterDoesNotMarkAClientAsRelayed(t *testing.T) {
	report := &readiness.Report{Network: &readiness.NetworkReport{}}
	for want, n := range map[string]PodNetwork{"true": network, "": {}} {
		if got := Of(nomadclients.ClientInfo{}, report, n, nil)[readiness.RelayedMeta]; got != want {
			t.Errorf("with the network %v: got %q, want %q", n, got, want)
		}
	}
}
