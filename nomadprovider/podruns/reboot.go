package podruns

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

// A reboot empties [System]. So each record and its exit codes have a copy in the directory of the Nomad allocation,
// which Nomad deletes with the allocation.

// copyPrefix is the start of a copy's file name. The name of a task cannot contain a dot.
const copyPrefix = ".run."

func copyPath(allocation, name string) string { return filepath.Join(allocation, copyPrefix+name) }

// writeCopy replaces the copy of a file. It does nothing if the allocation's directory is unknown or gone.
func writeCopy(allocation, file string, from any) error {
	if allocation == "" {
		return nil
	}
	if err := write(copyPath(allocation, file), from); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// writeSyncedCopy is [writeCopy] for a file that must outlast a power cut.
func writeSyncedCopy(allocation, file string, from any) error {
	if allocation == "" {
		return nil
	}
	path := copyPath(allocation, file)
	err := writeNew(path, from)
	if err == nil {
		err = fsync.Path(path + newExt)
	}
	if err == nil {
		err = os.Rename(path+newExt, path)
	}
	return errors.Join(err, fsync.Path(allocation))
}

// Restore brings back a record that a reboot has deleted. It does nothing if the record exists, or has no copy. A
// container that was running was interrupted, and has an unknown exit code.
func (d Dir) Restore(allocation, name string) error {
	if _, err := os.Stat(d.path(name) + recordExt); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if Allocation(name) != filepath.Base(allocation) {
		return nil // any job can put files into its own directory
	}
	var run Run
	if read(copyPath(allocation, name)+recordExt, &run) != nil || run.Started.IsZero() {
		return nil // earlier releases did not sync the copy; the container then counts as new
	}
	run.Allocation = allocation
	if run.Running() {
		run.End("", time.Now())
		run.Last().Interrupted = true
	}
	run.Rebooted, run.WaitingID, run.Sleeper, run.Next = true, "", "", time.Time{}
	var codes map[string]int32
	if read(copyPath(allocation, name)+exitCodesExt, &codes) == nil && codes != nil {
		if err := create(d.path(name)+exitCodesExt, codes); err != nil {
			return err
		}
	}
	return create(d.path(name)+recordExt, run)
}

// RestoreAll calls [Dir.Restore] for all containers of a Nomad client. allocations is the client's alloc_dir.
func (d Dir) RestoreAll(allocations string) error {
	files, err := filepath.Glob(copyPath(filepath.Join(allocations, "*"), "*") + recordExt)
	for _, file := range files {
		name, _ := Name(file)
		err = errors.Join(err, d.Restore(filepath.Dir(file), name[len(copyPrefix):]))
	}
	return err
}

// create writes a file unless it exists. The runtime and the agent can restore the same record at the same time.
func create(path string, from any) error {
	own, err := os.CreateTemp(filepath.Dir(path), ".restore")
	if err != nil {
		return err
	}
	defer os.Remove(own.Name())
	if err := errors.Join(own.Close(), write(own.Name(), from)); err != nil {
		return err
	}
	if err := os.Link(own.Name(), path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
