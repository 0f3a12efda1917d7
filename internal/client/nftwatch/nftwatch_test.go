package nftwatch

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func TestTables(t *testing.T) {
	netlab.RequireRoot(t, "nft", "iptables-nft")
	host := netlab.New(t, "host")
	watch := func(ctx context.Context, table string) <-chan string {
		events := make(chan string, 100)
		host.Must(func() error { return Tables(ctx, hclog.NewNullLogger(), func(what string) { events <- what }, table) })
		return events
	}
	other := watch(t.Context(), "other")
	for _, command := range []string{
		"nft add table ip filter",
		"iptables-nft -A FORWARD -j ACCEPT",
		"iptables-nft -P FORWARD DROP",
		"iptables-nft -F FORWARD",
		"nft add set ip filter s { type ipv4_addr ; }",
		"nft add element ip filter s { 192.0.2.1 }",
		"nft flush set ip filter s",
		"nft add table ip filter { flags dormant ; }",
		"nft flush ruleset",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		events := watch(ctx, "filter")
		host.Run(command)
		select {
		case <-events:
		case <-ctx.Done():
			t.Errorf("%s was not reported", command)
		}
		cancel()
	}
	if len(other) > 0 {
		t.Errorf("the watch of another table has %d events", len(other))
	}
}
