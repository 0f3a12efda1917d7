package server

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// The guest's workload can use up the inotify instances of root. The exit code of the command must still get out.
func TestReportWithoutInotify(t *testing.T) {
	const inNamespace = "TEST_IN_USER_NAMESPACE"
	if os.Getenv(inNamespace) == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env, child.Stdout = append(os.Environ(), inNamespace+"=1"), t.Output()
		child.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags: syscall.CLONE_NEWUSER, UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		}
		if err := child.Start(); err != nil {
			t.Skip("no user namespace: ", err)
		} else if err := child.Wait(); err != nil {
			t.Error(err)
		}
		return
	}
	if err := os.WriteFile("/proc/sys/user/max_inotify_instances", []byte("0"), 0); err != nil {
		t.Skip(err)
	}
	var port bytes.Buffer
	s := &session{server: &server{dir: t.TempDir(), port: &port, flush: func() {}}, ctx: t.Context()}
	if err := os.WriteFile(filepath.Join(s.dir, reportFile), []byte("7\nbye"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.newStream(1).report(); err != nil || !bytes.Contains(port.Bytes(), []byte("7\nbye")) {
		t.Errorf("got %q and error %v", &port, err)
	}
}
