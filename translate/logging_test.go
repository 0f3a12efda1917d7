package translate

import (
	"encoding/json"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
)

func TestLogging(t *testing.T) {
	const (
		local   = `[{"config":[{"compress":"false","max-file":"2","max-size":"25m"}],"type":"local"}]`
		sized   = `[{"config":[{"compress":"false","max-file":"2","max-size":"1m"}],"type":"local"}]`
		earlier = `[{"config":[{"max-file":"2","max-size":"25m"}],"type":"json-file"}]`
		own     = `{"config":{"max-size":"1m"},"type":"json-file"}`
		labels  = `{"config":{"labels":"team"},"type":"json-file"}`
	)
	for name, c := range map[string]struct {
		agent     int
		own, want string
	}{
		"default":                  {agentversion.Current, "", local},
		"an earlier agent":         {agentversion.LocalLogs - 1, "", earlier},
		"sizes":                    {agentversion.Current, own, sized},
		"sizes in lists":           {agentversion.Current, "[{type: local, config: [{max-size: 1m, compress: true}]}]", sized},
		"sizes, an earlier agent":  {agentversion.LocalLogs - 1, own, own},
		"what only json-file does": {agentversion.Current, labels, labels},
		"local, an earlier agent":  {agentversion.LocalLogs - 1, "{type: local}", earlier},
		"local with labels": {agentversion.Current, "{driver: local, config: {labels: team, compress: true}}",
			`[{"config":[{"labels":"team","max-file":"2","max-size":"25m"}],"type":"json-file"}]`},
	} {
		var setting any
		if err := yaml.Unmarshal([]byte(c.own), &setting); err != nil {
			t.Fatal(err)
		}
		setting, isLocal := logging(setting, &NodeProfile{Agent: c.agent})
		if got, _ := json.Marshal(setting); string(got) != c.want || isLocal != (c.want == local || c.want == sized) {
			t.Errorf("%s: got %s (local: %t), want %s", name, got, isLocal, c.want)
		}
	}
}
