package keeper

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
)

// call runs a short command of runsc, and returns its output.
func (s *sandbox) call(args ...string) ([]byte, error) {
	if err := s.first.ping(); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	cmd := s.callers.adopt(s.runsc(os.DevNull, args...))
	cmd.Stdout = &out
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	defer time.AfterFunc(gvisor.Timeout, func() { _ = cmd.Process.Kill() }).Stop() // fails if it has just ended
	err := cmd.Wait()
	return out.Bytes(), err
}

// callers are the files cgroup.procs of cgroups without the pod's limits. A call of runsc takes megabytes and a
// tenth of a second before it asks gVisor. That is not the pod's work, so it runs there, as runc does for other pods.
type callers []*os.File

func openCallers(paths []string) (c callers) {
	for _, path := range paths {
		if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil { // without it, calls stay in the pod's cgroup
			c = append(c, f)
		}
	}
	return c
}

// adopt makes a command leave the pod's cgroup before it begins. It must start no process that serves the pod.
func (c callers) adopt(cmd *exec.Cmd) *exec.Cmd {
	script := ""
	for _, f := range c {
		script += fmt.Sprintf("echo 0 >&%[1]d 2>/dev/null; exec %[1]d>&-; ", 3+len(cmd.ExtraFiles))
		cmd.ExtraFiles = append(cmd.ExtraFiles, f)
	}
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script + `exec "$@"`, "sh"}, cmd.Args...)
	return cmd
}
