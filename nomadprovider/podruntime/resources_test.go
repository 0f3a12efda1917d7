package podruntime

import (
	"encoding/json"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestSetResources(t *testing.T) {
	for _, c := range []struct {
		cgroup2          bool
		want             runtimespec.Resources
		resources, score string
	}{
		{false, runtimespec.Resources{Class: runtimespec.BestEffort}, `{"cpu":{"shares":2}}`, "1000"},
		{false, runtimespec.Resources{Class: runtimespec.Guaranteed, CPULimit: 5},
			`{"cpu":{"period":100000,"quota":1000,"shares":2}}`, "-500"},
		{false, runtimespec.Resources{MemoryRequest: 250, CPULimit: 1500, CPUShares: 70},
			`{"cpu":{"period":100000,"quota":150000,"shares":70}}`, "750"},
		{false, runtimespec.Resources{MemoryRequest: 1 << 62}, `{"cpu":{"shares":2}}`, "3"},
		{true, runtimespec.Resources{}, `{"cpu":{"shares":2},"unified":{"memory.oom.group":"1"}}`, "999"},
	} {
		spec, process := object{"linux": json.RawMessage(`{"resources":{"cpu":{"shares":2}}}`)}, object{}
		h := host{memory: 1000, cgroup2: c.cgroup2, allowedScore: func(n int) int { return max(n, -500) }}
		err := h.setResources(spec, process, &c.want)
		if got := string(spec["linux"]); got != `{"resources":`+c.resources+"}" || err != nil ||
			string(process["oomScoreAdj"]) != c.score {
			t.Errorf("%+v: got %s and score %s (error: %v)", c, got, process["oomScoreAdj"], err)
		}
	}
}

func TestOpenFiles(t *testing.T) {
	const core, own = `{"type":"RLIMIT_CORE","hard":0,"soft":0}`, `{"type":"RLIMIT_NOFILE","hard":99,"soft":9}`
	for _, c := range []struct {
		hard         uint64
		docker, want string
	}{
		{524288, "", `{"type":"RLIMIT_NOFILE","hard":524288,"soft":524288}`},
		{1 << 30, core, core + `,{"type":"RLIMIT_NOFILE","hard":1073741824,"soft":1048576}`},
		{524288, own, own},
	} {
		process := object{"rlimits": json.RawMessage("[" + c.docker + "]")}
		err := host{openFiles: c.hard}.setResources(object{}, process, nil)
		if got := string(process["rlimits"]); got != "["+c.want+"]" || err != nil {
			t.Errorf("%+v: got %s (error: %v)", c, got, err)
		}
	}
}
