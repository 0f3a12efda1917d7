package imagepull

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

func TestAccess(t *testing.T) {
	const repo = "docker.io/library/app"
	byDigest := "other@sha256:" + strings.Repeat("1", 64)
	right, none := inputs.Login{Username: "a", Password: "b:c"}, inputs.Login{}
	r := &record{Images: map[string]sources{}, Pulls: map[string]intent{"": {Repository: repo, Before: []string{"old"}}}}
	r.adopt(localImages{
		"old": {"app:0"}, "private": {"app:1"}, "public": {"app:2"}, "interrupted": {"app:3"}, "unnamed": nil,
		"loaded": {"other:1"}, "built": nil, "named by another pull": nil,
	})
	r.adopt(localImages{"built": {"own:1"}, "named by another pull": {byDigest}})
	for _, id := range []string{"old", "private", "public"} {
		r.grant(id, repo, right)
	}
	r.grant("public", repo, none)
	r.grant("private", "example.com/copy", none)
	for _, c := range []struct {
		id, name string
		login    inputs.Login
		want     bool
	}{
		{"old", "app:0", none, true},
		{"built", "own:1", none, true},
		{"loaded", "other:1", none, true},
		{"public", "renamed", none, true},
		{"private", "index.docker.io/library/app:1", right, true},
		{"private", "example.com/copy", none, true},
		{"private", "app:1", none, false},
		{"private", "renamed", none, false},
		{"private", "app:1", inputs.Login{Username: "a:b", Password: "c"}, false},
		{"interrupted", "app:3", right, false},
		{"named by another pull", byDigest, none, false},
		{"unnamed", "sha256:12", none, false},
	} {
		if got := r.allows(c.id, inputs.Image{Name: c.name, Logins: []inputs.Login{c.login}}); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
