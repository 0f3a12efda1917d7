package agentversion

import "testing"

func TestUnknownAgentNeitherHasNorLacks(t *testing.T) {
	for text, want := range map[string][2]bool{"": {}, "x": {}, "4": {false, true}, "5": {true, false}, "10": {true, false}} {
		if v := Parse(text); [2]bool{v.Has(Mounts), v.Lacks(Mounts)} != want {
			t.Errorf("%q: got Has %t and Lacks %t", text, v.Has(Mounts), v.Lacks(Mounts))
		}
	}
}
