package probes

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

func TestHeadersOfAnAnswer(t *testing.T) {
	for size, want := range map[int]Outcome{limits.ResponseBytes / 2: Success, 2 * limits.ResponseBytes: Failure} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Large", strings.Repeat("x", size))
		}))
		_, port := address(t, s)
		probe := corev1.Probe{ProbeHandler: handler{HTTPGet: &corev1.HTTPGetAction{Port: port}}, TimeoutSeconds: 60}
		if got, output, err := local.Probe(t.Context(), Probe{Probe: probe}); got != want || err != nil {
			t.Errorf("%d bytes: got %v, %q and %v", size, got, output, err)
		}
		s.Close()
	}
}
