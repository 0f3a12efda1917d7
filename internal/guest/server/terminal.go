package server

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// mounting keeps two commands from mounting /dev/pts twice.
var mounting sync.Mutex

// mountTerminals mounts /dev/pts, unless the guest has done so.
func mountTerminals() error {
	const dir = "/dev/pts"
	mounting.Lock()
	defer mounting.Unlock()
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) == nil && fs.Type == unix.DEVPTS_SUPER_MAGIC {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	err := unix.Mount("devpts", dir, "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "mode=620")
	return os.NewSyscallError("mount "+dir, err)
}

// openTerminal returns both ends of a new pseudo-terminal; see pts(4).
func openTerminal() (master, slave *os.File, err error) {
	if err := mountTerminals(); err != nil {
		return nil, nil, err
	}
	if master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		return nil, nil, err
	}
	err = control(master, func(fd int) error {
		number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
		if err = errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)); err == nil {
			slave, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
		}
		return err
	})
	if err != nil {
		master.Close()
	}
	return master, slave, err
}

// followSize gives a terminal the size of the user's, until the stream ends.
func (t *stream) followSize(master *os.File) {
	set := func(size guestapi.Size) {
		_ = control(master, func(fd int) error { // fails if the command has ended
			return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: size.Height, Col: size.Width})
		})
	}
	select {
	case size := <-t.sizes:
		set(size)
	default:
	}
	go func() {
		for {
			select {
			case size := <-t.sizes:
				set(size)
			case <-t.ctx.Done():
				return
			}
		}
	}()
}

// control calls f with the descriptor of a file. [os.File.Fd] would turn off its deadlines.
func control(file *os.File, f func(fd int) error) error {
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = f(int(fd)) }); closed != nil {
		return closed
	}
	return err
}
