//go:build linux

package hostcheck

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func TestFirewalld(t *testing.T) {
	netlab.RequireRoot(t, "nft")
	machine := netlab.New(t, "machine")
	const rule = "add rule inet firewalld zones "
	for _, step := range []struct{ change, want string }{
		{"add table inet other", ""},
		{"table inet firewalld { chain zones {}; chain filter_FWD_trusted {}; chain filter_FWD_public {}; }",
			"not in the zone trusted: nb0, nbr0"},
		{rule + "iifname nb0 goto filter_FWD_public", "not in the zone trusted: nb0, nbr0"},
		{rule + "iifname nbr0 oifname nb0 jump filter_FWD_trusted", "not in the zone trusted: nb0"},
		{rule + "iifname nb0 goto filter_FWD_trusted", ""},
	} {
		if out, err := machine.Try("nft", step.change); err != nil {
			t.Fatal(out, err)
		}
		got := ""
		machine.Must(func() error {
			for _, c := range Firewalld("here", "nb0", "nbr0") {
				got += c.Found
			}
			return nil
		})
		if got != step.want {
			t.Errorf("after %s: got %q, want %q", step.change, got, step.want)
		}
	}
}
