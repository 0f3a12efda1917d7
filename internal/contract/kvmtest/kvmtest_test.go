package kvmtest

import "testing"

func TestDue(t *testing.T) {
	tested := Record{Result: "kvm", State: "boot 1"}
	for name, c := range map[string]struct {
		record             Record
		accelerator, state string
		want               bool
	}{
		"new client":          {Record{}, "", "boot 1", true},
		"unset":               {tested, "", "boot 1", true},
		"tested":              {tested, "kvm", "boot 1", false},
		"another boot":        {tested, "kvm", "boot 2", true},
		"earlier agent":       {tested, "kvm", "", false},
		"changed by operator": {tested, "tcg", "boot 2", false},
		"set by operator":     {Record{}, "kvm", "boot 2", false},
	} {
		if got := In(map[string]string{Meta: c.record.String()}).Due(c.accelerator, c.state); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
