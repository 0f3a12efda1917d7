package translate

import (
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestUnplacedKind(t *testing.T) {
	filtered := map[string]int{"${meta.cpu} = fast": 1}
	for want, m := range map[string]api.AllocationMetric{
		"no_clients": {},
		"constraint": {NodesEvaluated: 1, ConstraintFiltered: filtered},
		"memory":     {NodesEvaluated: 2, ConstraintFiltered: filtered, DimensionExhausted: map[string]int{"memory": 1}},
		"network":    {NodesEvaluated: 1, DimensionExhausted: map[string]int{"network: reserved port collision p=80": 1}},
		"other":      {NodesEvaluated: 1, QuotaExhausted: []string{"cpu exhausted"}},
	} {
		if got := UnplacedKind(UnplacedReason(&m)); got != want {
			t.Errorf("%s: got %s, want %s", UnplacedReason(&m), got, want)
		}
	}
}
