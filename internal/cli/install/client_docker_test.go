package install

import (
	"regexp"
	"strings"
	"testing"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
)

// secondSetup returns the output of a client-setup that has nothing to change.
func secondSetup(t *testing.T, files map[string]string) string {
	c := testClient(t)
	for name, text := range files {
		put(t, c.NomadConfigDir+"/"+name, text)
	}
	applied(t, c.Setup)
	return strings.TrimPrefix(applied(t, c.Setup), "Nothing to change.\n")
}

// The printed lines complete the user's block.
func TestClientSetupPrintsDockerSettings(t *testing.T) {
	for _, file := range []string{
		`plugin "docker" { config { HERE allow_privileged = true } }`,
		"plugin docker {\r\n config = {\r\n HERE\r\n \"allow_privileged\" = true, # allow_caps = [\"all\"]\r\n }\r\n}",
		"client { meta { a = <<-X\n } \"\n X\n \"b.c\" = \"http://#\" } }\n" +
			`plugin { docker { config { HERE auth { config = "/secret" } /* volumes { enabled = true } */ } } }`,
		`{"plugin": {"docker": {"config": {HERE, "allow_privileged": true}}}}`,
		`{"plugin": [{"qemu": [{}]}, {"docker": [{"config": [{HERE, "allow_privileged": true}]}]}]}`,
	} {
		out := secondSetup(t, map[string]string{"own.hcl": regexp.MustCompile(`HERE,?`).ReplaceAllString(file, "")})
		_, lines, _ := strings.Cut(out, "\n\n")
		want := regexp.MustCompile(`(?s)infra_image.*"runc", "nvidia", "nomad-kubelet".*volumes.*net_admin.*image_delay`)
		if !want.MatchString(lines) || strings.Contains(lines, "privileged") || strings.Contains(lines, "secret") ||
			strings.Contains(lines, " = ") == (file[0] == '{') {
			t.Errorf("%s: got\n%s", file, out)
		}
		if out := secondSetup(t, map[string]string{"own.hcl": strings.Replace(file, "HERE", lines, 1)}); out != "" {
			t.Errorf("%s, with the lines: got\n%s", file, out)
		}
	}
}

func TestClientSetupComparesDockerSettings(t *testing.T) {
	type files = map[string]string
	const short = `plugin "docker" { config { allow_privileged = true } }`
	ours := func(pattern, text string) files {
		return files{"a.hcl": regexp.MustCompile(pattern).ReplaceAllString(deploynomad.Client, text)}
	}
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"own choices":       {ours(`registry.k8s.io|24h|json-file|max-file|nvidia`, "mine"), `^$`},
		"all capabilities":  {ours(`"net_admin"`, `"ALL"`), `^$`},
		"other spelling":    {ours(`"net_admin"`, `"CAP_NET_ADMIN"`), `^$`},
		"own capability":    {ours(`"net_admin"`, `"sys_time"`), `\n\n +allow_caps = .*"sys_time", "net_admin"\]\n$`},
		"volumes are off":   {ours(`true`, `false`), `\n\n +volumes {\s+enabled = true\s+}\n$`},
		"last is complete":  {files{"a.hcl": short, "b.hcl": deploynomad.Client}, `^$`},
		"first is complete": {files{"a.hcl": deploynomad.Client, "b.hcl": short}, `b.hcl has`},
		"last is empty":     {files{"a.hcl": short, "b.hcl": `plugin "docker" {}`}, `a.hcl has`},
		"before ours":       {files{"00-base.hcl": short}, `ignores .*00-base.hcl`},
		"not for Nomad":     {files{"a.hcl.bak": short, ".#a.hcl": short, "d.hcl/a.hcl": short, "b.hcl": "#" + short}, `^$`},
		"cut":               {files{"a.hcl": short[:30]}, `a.hcl is not checked`},
	} {
		if out := secondSetup(t, c.files); !regexp.MustCompile(c.want).MatchString(out) {
			t.Errorf("%s: got %q, want %s", name, out, c.want)
		}
	}
}
