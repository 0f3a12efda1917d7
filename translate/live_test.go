package translate

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// liveNomad returns a client for the Nomad at $NOMAD_ADDR. Without $NOMAD_ADDR, the test is skipped.
func liveNomad(t *testing.T) *api.Client {
	t.Helper()
	if os.Getenv("NOMAD_ADDR") == "" {
		t.Skip("NOMAD_ADDR is not set")
	}
	c, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestLiveGoldensAreValid checks that Nomad accepts every golden job.
func TestLiveGoldensAreValid(t *testing.T) {
	nomad := liveNomad(t)
	for _, dir := range cases(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			pod, in := readCase(t, dir)
			for _, in.Layout = range []int{Layout(pod, &in.Node), LayoutVersion} {
				res, err := Job(pod, in)
				if err != nil {
					requireRefusal(t, dir, err)
					return
				}
				got, _, err := nomad.Jobs().Validate(res.Job, nil)
				if err != nil {
					t.Fatal(err)
				}
				if got.Error != "" || len(got.ValidationErrors) > 0 {
					t.Errorf("layout %d: %s %q", in.Layout, got.Error, got.ValidationErrors)
				}
			}
		})
	}
}
