package nomadfiles

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

const (
	login   = "plugin \"docker\" {\n  config {\n    auth {\n      config = \"/a\"\n    }\n  }\n}\n"
	noLogin = `plugin "docker" { config { allow_privileged = false } }`
)

// settings are those that we read.
type settings struct{ auth, cniPath string }

// forms has configuration directories, by the names of their files.
var forms = map[string]struct {
	files map[string]string
	want  settings
}{
	"plain":    {one(login), settings{auth: "/a"}},
	"one line": {one(`plugin "docker" { config { auth { config = "/a" } } }`), settings{auth: "/a"}},
	"equals":   {one(`plugin "docker" { config { auth = { config = "/a" } } }`), settings{auth: "/a"}},
	"quoted keys": {one("\"datacenter\" = \"dc1\"\n" + `plugin "docker" { "config" { "auth" { "config" = "/a" } } }`),
		settings{auth: "/a"}},
	"siblings": {one(`plugin "docker" { config { allow_privileged = false,
		gc { dangling_containers { enabled = false } }
		auth { config = "/a" } } }`), settings{auth: "/a"}},
	"comments":     {one("/*\n" + login + "*/\n# client { cni_path = \"/c\" }\n"), settings{}},
	"other plugin": {one(`plugin "qemu" { config { auth { config = "/a" } } }`), settings{}},
	"JSON with lists": {map[string]string{"a.json": `{"client": [{"cni_path": "/c"}],
		"plugin": [{"docker": [{"config": [{"auth": [{"config": "/a"}]}]}]}]}`}, settings{"/a", "/c"}},
	"JSON with objects": {map[string]string{"a.json": `{"client": {"cni_path": "/c"},
		"plugin": {"docker": {"config": {"allow_privileged": false, "auth": {"config": "/a"}}}}}`}, settings{"/a", "/c"}},
	"later block":       {map[string]string{"a.hcl": login, "b.hcl": noLogin}, settings{}},
	"earlier block":     {map[string]string{"a.hcl": noLogin, "b.hcl": login}, settings{auth: "/a"}},
	"later empty block": {map[string]string{"a.hcl": login, "b.hcl": `plugin "docker" {}`}, settings{auth: "/a"}},
	"later value": {map[string]string{
		"a.hcl": `client { cni_path = "/b" }`, "b.json": `{"client": {"cni_path": "/c"}}`, "c.hcl": `client { cni_path = "" }`,
	}, settings{cniPath: "/c"}},
	"ignored files": {map[string]string{"a.hcl": noLogin, "b.hcl.bak": login, ".#c.hcl": `client { cni_path = "/c" }`},
		settings{}},
}

func one(text string) map[string]string { return map[string]string{"a.hcl": text} }

func TestAgreesWithNomad(t *testing.T) {
	for name, form := range forms {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range form.files {
				must(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
			}
			files, err := Read(List(dir))
			must(t, err)
			must(t, files.Invalid())
			if got := (settings{files.DockerAuth("config"), files.Setting("client", "cni_path")}); got != form.want {
				t.Errorf("we read %+v, want %+v", got, form.want)
			}
			if got := askNomad(t, dir); got != form.want {
				t.Errorf("Nomad reads %+v, want %+v", got, form.want)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// askNomad starts a server with a configuration directory. That reads the settings of a client, too.
func askNomad(t *testing.T, dir string) (s settings) {
	const nomad = "../../../bin/nomad"
	need.Programs(t, nomad)
	// Other tests use 127.0.0.1, and each run of this one gets another address.
	pid := os.Getpid()
	address := net.IPv4(127, 64|byte(pid>>16), byte(pid>>8), byte(pid)|1).String()
	own := t.TempDir()
	must(t, os.WriteFile(own+"/server.hcl", fmt.Appendf(nil, `
		data_dir = %q
		bind_addr = %q
		disable_update_check = true
		ports { http = 24880 rpc = 24881 serf = 24882 }
		advertise { http = %[2]q rpc = %[2]q serf = %[2]q }
		server { enabled = true }
		consul { auto_advertise = false server_auto_join = false }`, own, address), 0o600))
	agent := exec.CommandContext(t.Context(), nomad, "agent", "-config", own+"/server.hcl", "-config", dir)
	agent.Stderr = t.Output()
	must(t, agent.Start())
	t.Cleanup(func() { _ = agent.Wait() }) // it is killed
	var answer *http.Response
	for end := time.Now().Add(time.Minute); answer == nil; time.Sleep(20 * time.Millisecond) {
		var err error
		if answer, err = http.Get("http://" + address + ":24880/v1/agent/self"); time.Now().After(end) {
			must(t, err)
		}
	}
	defer answer.Body.Close()
	var self struct {
		Config struct {
			Client  struct{ CNIPath string }
			Plugins []struct {
				Name   string
				Config struct{ Auth []struct{ Config string } }
			}
		}
	}
	must(t, json.NewDecoder(answer.Body).Decode(&self))
	if path := self.Config.Client.CNIPath; path != "/opt/cni/bin" {
		s.cniPath = path
	}
	for _, plugin := range self.Config.Plugins {
		if plugin.Name == "docker" && len(plugin.Config.Auth) > 0 {
			s.auth = plugin.Config.Auth[0].Config
		}
	}
	return s
}
