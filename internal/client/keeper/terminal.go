package keeper

import (
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
)

// control calls f with the descriptor of a file, unless that is closed.
func control(file *os.File, f func(fd int)) {
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) }) // fails for a closed file
	}
}

// rawTerminal returns the terminal of a stand-in, so that it only carries the bytes of another one. It takes the files.
func rawTerminal(stdio [3]*os.File) (*os.File, error) {
	closeAll(stdio[1:]...)
	control(stdio[0], func(fd int) { _, _ = term.MakeRaw(fd) }) // fails if Docker has closed the other end
	return fdsock.Pollable(stdio[0])
}

func sizeOf(terminal *os.File) (size unix.Winsize) {
	control(terminal, func(fd int) {
		if got, err := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ); err == nil {
			size = *got
		}
	})
	return size
}

// A terminal joins that of a stand-in to that of a container in gVisor.
type terminal struct {
	outer, master *os.File
	// signal reaches the processes in the foreground.
	signal func(unix.Signal)
	copied chan struct{}
}

func relayTerminal(stdio [3]*os.File, master *os.File, signal func(unix.Signal)) (*terminal, error) {
	outer, err := rawTerminal(stdio)
	if err != nil {
		return nil, err
	}
	t := &terminal{outer, master, signal, make(chan struct{})}
	t.resize()
	// Both copies end with an error when a terminal is closed.
	go func() { _, _ = io.Copy(t, outer) }()
	go func() { _, _ = io.Copy(outer, master); close(t.copied) }()
	return t, nil
}

// Write passes input on, and sends the signals for keys such as Ctrl-C.
func (t *terminal) Write(keys []byte) (int, error) {
	n, err := t.master.Write(keys)
	control(t.master, func(fd int) {
		mode, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		if err != nil || mode.Lflag&unix.ISIG == 0 {
			return
		}
		for _, key := range keys {
			for at, s := range map[int]unix.Signal{unix.VINTR: unix.SIGINT, unix.VQUIT: unix.SIGQUIT, unix.VSUSP: unix.SIGTSTP} {
				if key != 0 && key == mode.Cc[at] {
					t.signal(s)
				}
			}
		}
	})
	return n, err
}

func (t *terminal) resize() {
	size := sizeOf(t.outer)
	control(t.master, func(fd int) { _ = unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &size) }) // any size is valid
	t.signal(unix.SIGWINCH)
}

// finish passes on the last output. Another container can still have the terminal.
func (t *terminal) finish() {
	select {
	case <-t.copied:
	case <-time.After(2 * time.Second):
	}
	closeAll(t.outer, t.master)
}
