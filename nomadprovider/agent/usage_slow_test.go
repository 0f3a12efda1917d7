package agent

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// usageOfContainers returns the agent's answer without the machine.
func usageOfContainers(t *testing.T, names string) (u agentapi.Usages) {
	t.Helper()
	a := &Agent{Docker: engine{}, Log: hclog.NewNullLogger(), Allocations: t.TempDir()}
	body := `[{"container": "` + strings.ReplaceAll(names, " ", `"}, {"container": "`) + `"}]`
	answer := httptest.NewRecorder()
	a.serveUsage(answer, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(body)))
	if err := json.Unmarshal(answer.Body.Bytes(), &u); err != nil {
		t.Fatal(err)
	}
	u.Machine = agentapi.Machine{}
	return u
}

// nomad-kubelet needs the difference for resource_scrape_error.
func TestUnmeasuredContainerDiffersFromStoppedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if reflect.DeepEqual(usageOfContainers(t, "starting"), usageOfContainers(t, "stopped")) {
			t.Error("the answer does not say that Docker has not answered")
		}
	})
}
