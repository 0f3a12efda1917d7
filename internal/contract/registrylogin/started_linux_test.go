package registrylogin

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// A shell takes the place of Nomad: only the arguments, the user and the environment of the process count.
func TestHelperFollowsRestartOfNomad(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	must(os.Chmod(filepath.Dir(dir), 0o755))
	for file, text := range map[string]string{
		"nomad.json":             `{"plugin": [{"docker": {"config": {"auth": {"helper": "test"}}}}]}`,
		"docker-credential-test": "#!/bin/sh\necho '{\"Username\": \"'$WHO'\", \"Secret\": \"p\"}'\n",
		"agent":                  "echo; read end",
	} {
		must(os.WriteFile(filepath.Join(dir, file), []byte(text), 0o755))
	}
	start := func(who string, user *syscall.Credential) {
		cmd := exec.Command("/bin/sh", "agent", "-config", dir)
		cmd.Dir, cmd.Env, cmd.SysProcAttr = dir, []string{"WHO=" + who, "PATH=" + dir}, &syscall.SysProcAttr{Credential: user}
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		must(cmd.Start())
		t.Cleanup(func() { _, _ = in.Close(), cmd.Wait() })
		_, err := out.Read(make([]byte, 1))
		must(err)
	}
	n := Nomad{Configs: []string{dir}, Env: []string{"WHO=first", "PATH=" + dir}}
	want := func(who string) {
		t.Helper()
		if logins, err := n.Logins(t.Context(), "example.com/x"); users(logins) != who || err != nil {
			t.Errorf("got %q, %v, want %q", users(logins), err, who)
		}
	}
	if os.Getuid() == 0 {
		start("stranger", &syscall.Credential{Uid: 65534, Gid: 65534})
	}
	want("first")
	start("second", nil)
	want("second")
}
