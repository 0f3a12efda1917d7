package imagepull

import "testing"

func TestMayBePrivate(t *testing.T) {
	const here, elsewhere = "example.com/here", "example.com/elsewhere"
	private := access{Logins: []string{"hash"}}
	for name, tc := range map[string]struct {
		from   sources
		before []string
		other  intent
		want   bool
	}{
		"new":                             {},
		"preloaded":                       {before: []string{"id"}},
		"open":                            {from: sources{here: {Open: true}, elsewhere: private}, before: []string{"id"}},
		"adopted meanwhile":               {from: sources{here: {}}},
		"beside an open pull":             {other: intent{Repository: here, Open: true}},
		"beside a private pull":           {other: intent{Repository: here}, want: true},
		"not yet named by a private pull": {other: intent{Repository: elsewhere}, want: true},
		"older than a private pull":       {other: intent{Repository: elsewhere, Before: []string{"id"}}},
		"after a crash":                   {from: sources{here: {}}, before: []string{"id"}, want: true},
		"private":                         {from: sources{here: private}, want: true},
		"private elsewhere":               {from: sources{elsewhere: private}, want: true},
	} {
		r := record{
			Images: map[string]sources{"id": tc.from},
			Pulls:  map[string]intent{"own": {Repository: here, Before: tc.before}},
		}
		if tc.other.Repository != "" {
			r.Pulls["other"] = tc.other
		}
		if got := r.mayBePrivate("own", "id", []string{here + ":1"}); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
