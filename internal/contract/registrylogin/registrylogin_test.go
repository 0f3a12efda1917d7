package registrylogin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

func users(logins []inputs.Login) string {
	var names []string
	for _, l := range logins {
		names = append(names, l.Username)
	}
	return strings.Join(names, " ")
}

func TestMatch(t *testing.T) {
	auths := Auths{
		"https://index.docker.io/v1/":       {Username: "hub"},
		"registry.example.com":              {Username: "registry"},
		"registry.example.com/team":         {Username: "team"},
		"https://registry.example.com:5000": {Username: "port"},
		"http://plain.example.com/v2/":      {Username: "plain"},
		"one.example.com/only/image":        {Username: "image"},
		"localhost":                         {Username: "local"},
		"*.wild.example.com":                {Username: "wild"},
		"a*.wild.example.com":               {Username: "a"},
	}
	for image, want := range map[string]string{
		"nginx":                         "hub",
		"nginx:1.25":                    "hub",
		"library/nginx":                 "hub",
		"docker.io/library/nginx":       "hub",
		"index.docker.io/library/nginx": "hub",
		"registry.example.com/x":        "registry",
		"registry.example.com/team/x:1": "team registry",
		"registry.example.com/teams/x":  "registry team",
		"registry.example.com:5000/x":   "port",
		"registry.example.com:6000/x":   "", // another registry
		"plain.example.com/x":           "plain",
		"one.example.com/only/image:1":  "image",
		"one.example.com/only/image@sha256:" + strings.Repeat("a", 64): "image",
		"one.example.com/only/images":                                  "image",
		"other.example.com/x":                                          "",
		"localhost/x":                                                  "local",
		"b.wild.example.com/x":                                         "wild",
		"ab.wild.example.com/x":                                        "a wild",
		"b.c.wild.example.com/x":                                       "",
		"b.wild.example.com:5000/x":                                    "",
		"wild.example.com/x":                                           "",
	} {
		if got := users(Match(image, auths)); got != want {
			t.Errorf("%s: got %q, want %q", image, got, want)
		}
	}
	if got := users(Match("a.example.com/x", Auths{"a.example.com": {Username: "1"}},
		Auths{"a.example.com": {Username: "2"}}, Auths{"a.example.com": {Username: "1"}})); got != "1 2" {
		t.Errorf("several secrets: got %q", got)
	}
}

func TestNomadLogins(t *testing.T) {
	const auths = `{"auths": {"a.example.com": {"auth": "ZmlsZTpw"}}, "credHelpers": {"b.example.com": "test"}}` // file:p
	const helper = "#!/bin/sh\nread server\necho '{\"Username\": \"'$WHO@$server'\", \"Secret\": \"p\"}'\n"
	for name, c := range map[string]struct{ config, a, b string }{
		"none": {`client { enabled = true }`, "", ""},
		"after keys in quotes": {"client {\n  meta {\n    \"a.b\" = 1\n  }\n}\n" +
			"plugin \"docker\" {\n  config {\n    auth {\n      config = \"auths\"\n    }\n  }\n}\n",
			"file", "nomad@b.example.com"},
		"JSON": {`{"plugin": [{"docker": {"config": {"auth": {"helper": "test"}}}}]}`,
			"nomad@a.example.com", "nomad@b.example.com"},
		"options": {"client {\n  options {\n    \"docker.auth.config\" = \"auths\"\n  }\n}\n",
			"file", "nomad@b.example.com"},
		"other plugin": {`{"plugin": {"podman": {"config": {"auth": {"config": "auths"}}}}}`, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"nomad.hcl": c.config, "auths": auths, "docker-credential-test": helper} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("PATH", dir)
			n := Nomad{Configs: configFlags([]string{"-dev", "-config", "."}), Dir: dir, Env: []string{"WHO=nomad"}}
			for image, want := range map[string]string{"a.example.com/x": c.a, "b.example.com/x": c.b} {
				if logins, err := n.Logins(t.Context(), image); users(logins) != want || err != nil {
					t.Errorf("%s: got %q, %v, want %q", image, users(logins), err, want)
				}
			}
		})
	}
}
