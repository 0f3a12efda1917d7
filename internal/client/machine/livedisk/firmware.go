package livedisk

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// qemu and swtpm write each change of the UEFI variables and of the TPM to its file before the guest goes on. So the
// files always have a state that a power cut could leave.

// The limits for all these files together.
const maxStateFiles, maxStateBytes = 16, 32 * mebibyte

var errFirmwareChanged = errors.New("the UEFI variables or the state of the TPM keep changing: try again later")

// A stateFile is one of these files, or the TPM's directory.
type stateFile struct {
	volumetar.File
	sum [sha256.Size]byte
}

// readFirmware returns the files. If create is nil, they have only a checksum.
func (w *Disks) readFirmware(create func() (*os.File, error)) ([]stateFile, error) {
	r := &stateReader{create: create, left: maxStateBytes}
	err := safefile.InDir(w.machine.Dir.Path(vmspec.State), func(state *safedir.Dir) error {
		vars, tpm := filepath.Base(vmspec.FirmwareVars), filepath.Base(vmspec.TPMState)
		if err := r.addFile(state, vars); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := r.addDir(state, tpm); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the UEFI variables and the state of the TPM: %w", err)
	}
	return r.files, nil
}

// checkFirmware returns [errFirmwareChanged] unless the files still have that content.
func (w *Disks) checkFirmware(before []stateFile) error {
	now, err := w.readFirmware(nil)
	same := func(a, b stateFile) bool { return a.Path == b.Path && a.sum == b.sum }
	if err == nil && !slices.EqualFunc(before, now, same) {
		return errFirmwareChanged
	}
	return err
}

type stateReader struct {
	create func() (*os.File, error)
	left   int64
	files  []stateFile
}

func (r *stateReader) addDir(parent *safedir.Dir, path string) error {
	dir, err := parent.Sub(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	like, err := parent.Lstat(path)
	if err != nil {
		return err
	}
	r.files = append(r.files, stateFile{File: volumetar.File{Path: path, Like: like}})
	var names []string
	err = dir.Each(func(name string) error {
		if names = append(names, name); len(names) > maxStateFiles {
			return fmt.Errorf("%s has more than %d files", path, maxStateFiles)
		}
		return nil
	})
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err == nil {
			err = r.addFile(dir, path+"/"+name)
		}
	}
	if errors.Is(err, fs.ErrNotExist) { // swtpm has renamed a new state
		return errFirmwareChanged
	}
	return err
}

func (r *stateReader) addFile(dir *safedir.Dir, path string) error {
	from, err := dir.OpenFile(filepath.Base(path), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer from.Close()
	f, sum := stateFile{File: volumetar.File{Path: path}}, sha256.New()
	if f.Like, err = from.Stat(); err != nil {
		return err
	}
	var to io.Writer = sum
	var kept *os.File
	if r.create != nil {
		if kept, err = r.create(); err != nil {
			return err
		}
		to = io.MultiWriter(sum, kept)
	}
	size, err := io.Copy(to, io.LimitReader(from, r.left+1))
	if r.left -= size; err == nil && r.left < 0 {
		err = fmt.Errorf("they have more than %d MiB", maxStateBytes/mebibyte)
	}
	f.Content, f.sum = volumetar.ContentOf(kept, size), [sha256.Size]byte(sum.Sum(nil))
	r.files = append(r.files, f)
	return err
}
