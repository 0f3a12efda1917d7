package agent

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// nomad-kubelet needs the difference for resource_scrape_error.
func TestUnmeasuredContainerDiffersFromStoppedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &Agent{Docker: engine{}, Log: hclog.NewNullLogger(), Allocations: t.TempDir()}
		for name, want := range map[string]bool{"starting": true, "stopped": false} {
			answer, body := httptest.NewRecorder(), strings.NewReader(`[{"container": "`+name+`"}]`)
			a.serveUsage(answer, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", body))
			var u agentapi.Usages
			if err := json.Unmarshal(answer.Body.Bytes(), &u); err != nil || u.Incomplete != want {
				t.Errorf("a %s container: got Incomplete %t and error %v, want %t", name, u.Incomplete, err, want)
			}
		}
	})
}
