package procstart

import (
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// fork returns a subshell that runs a script at the end of its input, as runc's process waits for the start.
func fork(t *testing.T, script string) (pid int, start func() error) {
	cmd := exec.Command("sh", "-c", "exec 3<&0; (read line <&3; "+script+") & echo $!; wait")
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fscan(out, &pid); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it can have ended
		_ = cmd.Wait()
	})
	return pid, in.Close
}

func TestAwait(t *testing.T) {
	// It works for some 50 ms without a pause.
	const works = "i=0; while [ $i -lt 30000 ]; do i=$((i+1)); done"
	for script, want := range map[string]error{
		"exec sleep 600": nil, "exec /dev/null": ErrEnded, "exit 0": ErrEnded,
		"exec sh -c 'while :; do :; done'":   nil,
		"exec sh -c '" + works + "'":         ErrEnded,
		"exec sh -c '(" + works + "); exit'": ErrEnded,
	} {
		pid, start := fork(t, script)
		if err := Await(pid, 5*pause); err == nil || errors.Is(err, ErrEnded) {
			t.Errorf("%s: got %v for a process that has not been started", script, err)
		}
		if err := errors.Join(start(), Await(pid, time.Minute)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", script, err, want)
		}
	}
}
