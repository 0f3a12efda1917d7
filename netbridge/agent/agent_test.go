package agent

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// After a node lost its block to another node, it assigns addresses again only when the CNI
// configuration contains its new blocks.
func TestTheFenceStandsUntilTheFileIsWritten(t *testing.T) {
	netlab.RequireRoot(t)
	dir := t.TempDir()
	store, err := ipam.Open(filepath.Join(dir, storeDir))
	if err != nil {
		t.Fatal(err)
	}
	configDir := filepath.Join(dir, "config")
	if err := os.WriteFile(configDir, nil, 0o600); err != nil { // a file in place of the directory makes writes fail
		t.Fatal(err)
	}
	a := &Agent{
		Config: &Config{
			Node: Node{Kind: fabric.KindNomad}, StateDir: dir, Device: "nb0",
			CNI: CNI{ConfigDir: configDir, Bridge: "nbr0"},
		},
		Log: hclog.NewNullLogger(), id: "nomad/one", store: store, metrics: newMetrics(),
		problems: map[string]string{}, endpoint: netip.MustParseAddr("192.0.2.1"),
	}
	settings := fabric.Settings{}
	settings.Complete()
	block := netip.MustParsePrefix("10.77.9.0/25")
	own := fabric.Node{
		Version: fabric.Version, CIDRs: []netip.Prefix{block}, Host: netip.MustParseAddr("10.78.0.9"),
		Endpoint: a.endpoint, MTU: 1450,
	}
	assign := func() error {
		_, _, err := store.Add(ipam.Owner{Container: "alloc", Interface: "eth0"}, own.CIDRs)
		return err
	}
	host := netlab.New(t, "host")
	handleClaim := func(c claimResult) {
		host.Must(func() error {
			a.handleClaim(t.Context(), c)
			return nil
		})
	}
	handleClaim(claimResult{err: fabric.ErrOwned})
	if err := assign(); !errors.Is(err, ipam.ErrFenced) {
		t.Fatalf("block of another node: %v", err)
	}
	handleClaim(claimResult{settings: settings, own: own})
	if err := assign(); !errors.Is(err, ipam.ErrFenced) || *a.readiness.ready.Load() {
		t.Errorf("with the old file: %v", err)
	}
	if err := os.Remove(configDir); err != nil {
		t.Fatal(err)
	}
	handleClaim(claimResult{settings: settings, own: own})
	if err := assign(); err != nil || !*a.readiness.ready.Load() {
		t.Errorf("with the new file: %v", err)
	}
}
