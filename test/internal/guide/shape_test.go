package guide

import "testing"

func TestCheck(t *testing.T) {
	const home, away = "web-7c6f9c56bc-4lxdq 1/1 9s 10.0.0.3 on-prem\n", "web-7c6f9c56bc-p9h6k 1/1 9s 10.1.0.2 nomad\n"
	for _, c := range []struct {
		page, output string
		same         bool
	}{
		{home + away, away + home, true},
		{away, "web-5d8f7b9c4-2456s   1/1   2m3s   172.27.0.14   nomad-vnode-2", true},
		{away + "...\n", home + away, true},
		{away, home + away, false},
		{away + away + "...\n", home + away, false},
		{away, home, false},
		{away, "web-7c6f9c56bc-p9h6k 0/1 9s 10.1.0.2 nomad", false},
		{"", "Warning: the annotation lacks its prefix", false},
	} {
		if err := (Step{Output: c.page}).Check(c.output); (err == nil) != c.same {
			t.Errorf("the page %q and the output %q: got error %v", c.page, c.output, err)
		}
	}
}
