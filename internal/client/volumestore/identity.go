package volumestore

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

// The store can be a mount point. Without its disk, it looks like a store whose volumes are deleted. So it has a random
// ID in a file, and a copy of that file lies beside it, on the disk of Nomad's data_dir.

const idFile = ".id"

// ErrDisk means that the store's directory does not show the disk that has its volumes.
var ErrDisk = errors.New("the disk with the volumes is missing")

// identifying serializes the writes of IDs.
var identifying sync.Mutex

func (s Store) expectedFile() string { return string(s) + idFile }

// readID returns "" for a missing file.
func readID(path string) (string, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return strings.TrimSpace(string(data)), err
}

func writeDurable(path string, data []byte) error {
	if err := atomicwriter.WriteFile(path, data, 0o600); err != nil {
		return err
	}
	return fsync.Path(filepath.Dir(path))
}

func (s Store) diskError(finding string) error {
	return fmt.Errorf("%w: %s %s: mount the disk, or if it is gone for good, run kubectl nomad volume accept-disk",
		ErrDisk, s, finding)
}

// Check returns [ErrDisk] if the store is not on its disk. It changes nothing. All other methods call it.
func (s Store) Check() error {
	_, err := s.check()
	return err
}

// check also reports whether a disk is expected. None is before the first volume, or in a store of an earlier release.
func (s Store) check() (known bool, err error) {
	expected, err := readID(s.expectedFile())
	if err != nil || expected == "" {
		return false, err
	}
	switch id, err := readID(s.path(idFile)); {
	case err != nil:
		return true, fmt.Errorf("%w: %w", ErrDisk, err)
	case id == "":
		return true, s.diskError("lacks the file " + idFile)
	case id != expected:
		return true, s.diskError("is on another disk than before")
	}
	return true, nil
}

// Recognize makes the store expect its present disk, if it expects none yet and the disk has been in use. An empty
// directory proves nothing: the disk may be about to be mounted there.
func (s Store) Recognize() error { return s.recognize(s.wasUsed) }

func (s Store) recognize(sure func() bool) error {
	identifying.Lock()
	defer identifying.Unlock()
	if known, err := s.check(); known || err != nil || !sure() {
		return err
	}
	return s.acceptLocked()
}

func (s Store) wasUsed() bool {
	entries, _ := os.ReadDir(string(s))
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == idFile || isVolume(e) })
}

// Accept makes the store expect its present disk, whichever it has expected before.
func (s Store) Accept() error {
	identifying.Lock()
	defer identifying.Unlock()
	return s.acceptLocked()
}

func (s Store) acceptLocked() error {
	id, err := readID(s.path(idFile))
	if err == nil && id == "" {
		if err = os.MkdirAll(string(s), 0o700); err == nil {
			id = rand.Text()
			err = writeDurable(s.path(idFile), []byte(id+"\n"))
		}
	}
	if err != nil {
		return err
	}
	return writeDurable(s.expectedFile(), []byte(id+"\n"))
}

// confirmAbsence returns nil if a volume that the directory lacks does not exist.
func (s Store) confirmAbsence() error {
	known, err := s.check()
	if err == nil && !known && !s.wasUsed() {
		return s.diskError("has never had a volume")
	}
	return err
}
