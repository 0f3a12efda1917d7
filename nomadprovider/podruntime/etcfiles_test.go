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
