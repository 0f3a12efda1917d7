package diskfile

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
)

// BootOf returns what the first sectors of a qcow2 disk prove, or those of its image if it has not written them.
func (dir Dir) BootOf(disk string) (boot diskformat.Boot) {
	_ = safefile.With(dir.Path(disk), os.O_RDONLY, func(f *os.File) error { // after an error, it is unknown
		boot = diskformat.BootOf(f)
		return nil
	})
	var backing map[string]string // qemu can write the header, but not this file
	if err := safefile.ReadJSON(dir.Path(BackingFile), &backing); err != nil {
		return diskformat.BootUnknown
	} else if boot != diskformat.BootBlank || backing[disk] == "" {
		return boot
	}
	quoted, _ := strconv.QuotedPrefix(backing[disk]) // backingOf has quoted it
	image, _ := strconv.Unquote(quoted)
	if !filepath.IsAbs(image) {
		image = filepath.Join(filepath.Dir(disk), image)
	}
	f, err := os.OpenFile(dir.Path(image), os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return diskformat.BootUnknown
	}
	defer f.Close()
	return diskformat.BootOf(f)
}
