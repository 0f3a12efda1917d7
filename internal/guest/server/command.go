package server

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// The container's command is no child of this program, so it survives a crash of the program. The script that runs it
// (nomadprovider/vm/guest/run.sh) writes these files.
const (
	pidFile    = "pid"
	reportFile = "report"
)

// signalCommand implements [guestapi.OpSignal].
func (s *server) signalCommand(signal int) error {
	if _, err := os.Stat(filepath.Join(s.dir, reportFile)); err == nil {
		return nil // another process can have the ID by now
	}
	text, _ := os.ReadFile(filepath.Join(s.dir, pidFile)) // a missing file is no number either
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || pid <= 0 {
		return errors.New("the command has not begun")
	}
	if err := unix.Kill(pid, unix.Signal(signal)); !errors.Is(err, unix.ESRCH) {
		return err
	}
	return nil
}

// report implements [guestapi.OpReport]. The file stays, because the agent can end before it has stored the report.
func (t *stream) report() error {
	if err := t.awaitFile(reportFile); err != nil {
		return err
	}
	t.session.flush() // the agent ends the VM when it has the report
	report, err := os.ReadFile(filepath.Join(t.session.dir, reportFile))
	t.sendOutput(guestapi.KindStdout, report[:min(len(report), guestapi.MaxPayload)])
	return err
}

// awaitFile waits until a file is moved into the program's directory.
func (t *stream) awaitFile(name string) error {
	exists := func() bool { _, err := os.Stat(filepath.Join(t.session.dir, name)); return err == nil }
	if exists() {
		return nil // the guest may have no inotify instance left; the agent then asks again and again
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return err
	}
	changes := os.NewFile(uintptr(fd), "inotify")
	defer changes.Close()
	if _, err := unix.InotifyAddWatch(fd, t.session.dir, unix.IN_MOVED_TO); err != nil {
		return err
	}
	defer context.AfterFunc(t.ctx, func() { changes.Close() })()
	for events := make([]byte, 1024); err == nil && !exists(); {
		_, err = changes.Read(events)
	}
	return err
}
