package podruntime

import (
	"encoding/json"
	"testing"
)

func TestLimitProcesses(t *testing.T) {
	for _, c := range []struct {
		limit     int64
		has, want string
	}{
		{100, `{}`, `{"resources":{"pids":{"limit":100}}}`},
		{100, `{"resources":{"cpu":{},"pids":{"limit":-1}}}`, `{"resources":{"cpu":{},"pids":{"limit":100}}}`},
		{100, `{"resources":{"pids":{"limit":500}}}`, `{"resources":{"pids":{"limit":100}}}`},
		{100, `{"resources":{"pids":{"limit":50}}}`, `{"resources":{"pids":{"limit":50}}}`},
		{0, `{}`, `{}`},
	} {
		spec := object{"linux": json.RawMessage(c.has)}
		if err := limitProcesses(spec, c.limit); err != nil || string(spec["linux"]) != c.want {
			t.Errorf("limit %d for %s: got %s and error %v, want %s", c.limit, c.has, spec["linux"], err, c.want)
		}
	}
}
