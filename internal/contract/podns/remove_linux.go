package podns

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Remove removes the directory, if it exists. Each namespace then ends with its last process.
func (d Dir) Remove() error {
	if err := unix.Unmount(string(d), unix.MNT_DETACH); errors.Is(err, unix.ENOENT) {
		return nil
	}
	return os.Remove(string(d)) // also reports a mount that has stayed
}
