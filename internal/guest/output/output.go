// Package output copies the output of the container's command to the serial console.
//
// A getty hangs the console up after each logout (vhangup), which breaks all descriptors of it. So the command writes to
// a named pipe instead. nomadprovider/vm/guest/run.sh keeps that pipe open while this program restarts.
package output

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pipeFile = "output"
	console  = "/dev/ttyS0"
	// flushLimit is for a console that takes nothing, as after Ctrl-S.
	flushLimit = 30 * time.Second
)

// A Relay owns the reading end of the pipe.
type Relay struct {
	// mu is held from a read of the pipe until the console has the data.
	mu       sync.Mutex
	pipe     int
	terminal int // -1 if it is not open
	buf      [1024]byte
}

// Start creates the pipe in dir, and copies from it until the program ends.
func Start(dir string) (*Relay, error) {
	path := filepath.Join(dir, pipeFile)
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, &os.PathError{Op: "create", Path: path, Err: err}
	}
	pipe, err := unix.Open(path, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) // as a writer, it never sees an end
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	r := &Relay{pipe: pipe, terminal: -1}
	go func() {
		for ready := []unix.PollFd{{Fd: int32(pipe), Events: unix.POLLIN}}; ; r.copyPending() {
			_, _ = unix.Poll(ready, -1) // after a signal, nothing is pending
		}
	}()
	return r, nil
}

// Flush returns when the console has sent all that was written before. A child of the command may go on writing.
func (r *Relay) Flush() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.copyPending()
		r.mu.Lock()
		defer r.mu.Unlock()
		for unix.IoctlSetInt(r.terminal, unix.TCSBRK, 1) == unix.EINTR { // tcdrain
		}
	}()
	select {
	case <-done:
	case <-time.After(flushLimit):
	}
}

func (r *Relay) copyPending() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for left, _ := unix.IoctlGetInt(r.pipe, unix.TIOCINQ); left > 0; {
		n, err := unix.Read(r.pipe, r.buf[:])
		if err != nil {
			return
		}
		r.write(r.buf[:n])
		left -= n
	}
}

// write opens the console again after each error.
func (r *Relay) write(data []byte) {
	for pause := time.Duration(0); len(data) > 0; {
		switch n, err := unix.Write(r.terminal, data); err {
		case nil:
			data = data[n:]
		case unix.EINTR:
		default:
			_ = unix.Close(r.terminal)
			time.Sleep(pause)
			pause = 100 * time.Millisecond
			r.terminal, _ = unix.Open(console, unix.O_WRONLY|unix.O_NOCTTY|unix.O_CLOEXEC, 0) // -1 after an error
		}
	}
}
