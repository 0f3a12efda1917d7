package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// idle is a script that does nothing until SIGTERM.
const idle = `trap 'exit 0' TERM; sleep 3600 & wait`

// virtualNodeOverrides is the value of --overrides with which kubectl run creates a pod for a virtual node.
const virtualNodeOverrides = `{"spec":{"nodeSelector":{"type":"virtual-kubelet"},` +
	`"tolerations":[{"key":"nomad-kubelet.io/provider","operator":"Exists"}]}}`

// background is a kubectl process that runs while the test continues.
type background struct {
	*exec.Cmd
	args []string
	out  *outputWatcher
	done chan error // receives one value when the process ends
}

// startKubectl starts kubectl with an input, and does not wait for its end. The end of the test kills it.
func startKubectl(t *testing.T, in io.Reader, args ...string) *background {
	t.Helper()
	b := &background{
		Cmd: exec.Command(filepath.Join(binDir(), "kubectl"), args...), args: args,
		out: &outputWatcher{then: func() {}}, done: make(chan error, 1),
	}
	b.Env = append(os.Environ(), "KUBECONFIG="+cluster.KubeconfigFile())
	b.Stdin, b.Stdout, b.Stderr = in, b.out, b.out
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { b.done <- b.Wait() }()
	t.Cleanup(func() { _ = b.Process.Kill() })
	return b
}

// awaitOutput waits until the output contains a text.
func (b *background) awaitOutput(t *testing.T, what string, limit time.Duration) {
	t.Helper()
	eventually(t, limit, fmt.Sprintf("kubectl %s prints %q", strings.Join(b.args, " "), what), func() error {
		b.out.mu.Lock()
		defer b.out.mu.Unlock()
		if !strings.Contains(b.out.buf.String(), what) {
			return fmt.Errorf("got output %q", b.out.buf.String())
		}
		return nil
	})
}

// awaitExit waits until the process ends, and returns its error.
func (b *background) awaitExit(t *testing.T, limit time.Duration) error {
	t.Helper()
	select {
	case err := <-b.done:
		return err
	case <-time.After(patient(limit)):
		t.Errorf("kubectl %s has not ended within %s", strings.Join(b.args, " "), limit)
		return nil
	}
}

// exitCode returns the exit code of a program, or -1 if it has none.
func exitCode(err error) int {
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.ExitCode()
	}
	return -1
}

// terminal is a kubectl process in a terminal.
type terminal struct {
	master *os.File
	cmd    *exec.Cmd
	mu     sync.Mutex   // for shown
	shown  bytes.Buffer // the output
	done   chan error   // receives one value when the process ends
}

func openTerminal(t *testing.T, args ...string) *terminal {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(int(master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 40, Col: 120}); err != nil {
		t.Fatal(err)
	}
	slave, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer slave.Close()
	cmd := exec.Command(filepath.Join(binDir(), "kubectl"), args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+cluster.KubeconfigFile())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = slave, slave, slave
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	term := &terminal{master: master, cmd: cmd, done: make(chan error, 1)}
	go func() {
		buf := make([]byte, 4096)
		for {
			n, err := master.Read(buf)
			term.mu.Lock()
			term.shown.Write(buf[:n])
			term.mu.Unlock()
			if err != nil {
				return // the process has closed the terminal
			}
		}
	}()
	go func() { term.done <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = master.Close()
	})
	return term
}

// awaitOutput waits until the terminal has shown a text.
func (term *terminal) awaitOutput(t *testing.T, what string, limit time.Duration) {
	t.Helper()
	eventually(t, limit, fmt.Sprintf("the terminal shows %q", what), func() error {
		term.mu.Lock()
		defer term.mu.Unlock()
		if !strings.Contains(term.shown.String(), what) {
			return fmt.Errorf("the terminal shows %q", term.shown.String())
		}
		return nil
	})
}

// kill kills kubectl, as if its machine crashed.
func (term *terminal) kill(t *testing.T) {
	t.Helper()
	if err := term.cmd.Process.Kill(); err != nil {
		t.Error(err)
	}
}

func (term *terminal) typeKeys(t *testing.T, keys string) {
	t.Helper()
	if _, err := io.WriteString(term.master, keys); err != nil {
		t.Fatal(err)
	}
}
