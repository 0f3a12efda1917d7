package doctor

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// Without TLS, doctor sends no token to the address that a client advertises.
func TestAdvertisedAddress(t *testing.T) {
	t.Setenv("NOMAD_TOKEN", "secret")
	var tokens atomic.Int32
	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Nomad-Token") != "" {
			tokens.Add(1)
		}
		http.Error(w, "Permission denied", http.StatusForbidden)
	}))
	defer stranger.Close()

	responses, client := healthyNomad(), testClient()
	client["HTTPAddr"], responses["/v1/node/1"] = stranger.Listener.Addr().String(), client
	expect(t, run(t, responses, testConfig(nil)), "agent settings", report.Unknown, "without verified TLS")

	// This real client has the configured address, too. So doctor can read its settings.
	agent := nomadtest.Start(t, fmt.Sprintf("advertise {\n http = %q\n}", stranger.Listener.Addr()))
	r := (&Doctor{Config: testConfig(nil), KubeErr: errors.New("none"), Nomad: agent.Client}).Run(t.Context())
	expect(t, r, "gc_max_allocs", report.Warn, "1000")
	if n := tokens.Load(); n > 0 {
		t.Errorf("the advertised address got the token %d times", n)
	}
}
