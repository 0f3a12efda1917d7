package podruntime

import "testing"

func TestWithResolver(t *testing.T) {
	const client = "# Docker\nnameserver 10.0.0.1\nnameserver 10.0.0.2\nsearch lan\noptions edns0"
	for own, want := range map[string]string{
		"":                                   client,
		"search a b\nnameserver 10.96.0.1\n": "options edns0\nsearch a b\nnameserver 10.96.0.1\n",
		"options ndots:2\n":                  "nameserver 10.0.0.1\nnameserver 10.0.0.2\nsearch lan\noptions ndots:2\n",
	} {
		if got := withResolver(client, own); got != want {
			t.Errorf("%q: got %q, want %q", own, got, want)
		}
	}
}

func TestAddResolver(t *testing.T) {
	const client = "# Docker\nnameserver 10.0.0.1\nnameserver 10.0.0.2\nsearch old\nsearch lan\noptions edns0 ndots:1"
	const servers = "nameserver 10.0.0.1\nnameserver 10.0.0.2\n"
	for own, want := range map[string]string{
		"search corp lan\n":        "search lan corp\n" + servers + "options edns0 ndots:1\n",
		"options ndots:2 rotate\n": "search lan\n" + servers + "options edns0 ndots:2 rotate\n",
		"nameserver 10.0.0.2\nnameserver fd00::1\nnameserver 10.0.0.4\n": "search lan\n" + servers +
			"nameserver fd00::1\noptions edns0 ndots:1\n",
	} {
		if got := addResolver(client, own); got != want {
			t.Errorf("%q: got %q, want %q", own, got, want)
		}
	}
}
