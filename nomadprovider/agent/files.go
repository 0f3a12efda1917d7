package agent

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
)

// writer updates the files of one pod.
type writer struct {
	// root is the directory of the volumes.
	root string
	// room is asked before each file. Without it, there is no limit.
	room *podfs.Update
	// prepareVM saves the configuration of the pod's VM, starts to manage the VM, and prepares its root volume and CDs.
	prepareVM func(context.Context, *agentapi.VM) error
	// disk returns the path at which to create a disk of the VM. It fetches the disk's image, and may change Base.
	disk func(context.Context, *agentapi.Entry) (path string, err error)
	// beginDisk creates or updates a disk of the VM at that path.
	beginDisk func(agentapi.Entry) (vm.Files, error)
	// stamp is that of the last entry.
	stamp agentapi.Stamp
}

// write reads one [agentapi.Entry] per line, until an entry has End set, and writes the files. Each volume is updated
// atomically, and only if its files have changed. A volume without room keeps its files, and the others go on.
func (w *writer) write(ctx context.Context, list io.Reader) (err error) {
	in := &entryReader{list: list}
	dec := json.NewDecoder(bufio.NewReader(in))
	var open vm.Files
	var full error
	defer func() { err = errors.Join(full, err) }()
	for {
		var e agentapi.Entry
		in.left = maxEntry
		err := dec.Decode(&e)
		if err != nil {
			err = fmt.Errorf("the list of files is incomplete: %w", err)
		}
		switch {
		case err != nil:
		case e.File != "" && open != nil:
			if err = open.Add(e); errors.Is(err, podfs.ErrFull) {
				full, err, open = cmp.Or(full, err), open.Abandon(), skipped{}
			}
		default:
			if open != nil {
				done := open
				open = nil
				if err = done.Commit(); errors.Is(err, podfs.ErrFull) {
					full, err = cmp.Or(full, err), nil
				}
			}
			if w.stamp = e.Stamp; e.End || err != nil {
				return err
			}
			if open, err = w.open(ctx, e); errors.Is(err, podfs.ErrFull) {
				full, err, open = cmp.Or(full, err), nil, skipped{}
			}
		}
		if err != nil && open != nil {
			err = errors.Join(err, open.Abandon())
		}
		if err != nil {
			return err
		}
	}
}

// open prepares the volume, disk or VM that the entry describes. The caller then adds the files of that volume or disk
// to the returned vm.Files. For a VM or a container, the result is nil.
func (w *writer) open(ctx context.Context, e agentapi.Entry) (vm.Files, error) {
	switch {
	case e.VM != nil:
		w.belongsTo(e.VM.Log)
		return nil, w.prepareVM(ctx, e.VM)
	case e.Container != nil:
		w.belongsTo(e.Container.Log)
		return nil, w.writeInputs(e.Container)
	case e.Volume != "":
		if !filepath.IsLocal(e.Volume) {
			return nil, fmt.Errorf("invalid volume name %q", e.Volume)
		}
		if err := w.take(0, 3); err != nil { // two directories, and the link to the version
			return nil, err
		}
		return newVolumeUpdate(filepath.Join(w.root, e.Volume), e.GID, w.take)
	case e.Disk != "":
		path, err := w.disk(ctx, &e)
		if err != nil || path == "" { // qemu has no such disk
			return nil, err
		}
		e.Disk = path
		return w.makeDisk(e)
	}
	return nil, errors.New("invalid entry in the list of files: it must be a VM, a volume, a disk, or one of their files")
}

// setOwner sets the group and then the mode, because a change of the group clears the setgid bit.
func setOwner(path string, mode uint32, gid int) error {
	if err := os.Chown(path, 0, gid); err != nil && os.Geteuid() == 0 {
		return err
	}
	m := fs.FileMode(mode & 0o777)
	if mode&0o2000 != 0 {
		m |= fs.ModeSetgid
	}
	return os.Chmod(path, m)
}

// Volumes have the same layout as in the kubelet (pkg/volume/util/atomic_writer.go). Each version of the files has its
// own directory. The symbolic link ..data points to the current one. Each visible NAME links to ..data/NAME.
const (
	dataLink     = "..data"
	nextLink     = "..data_tmp"
	hiddenPrefix = ".."
	tempPattern  = "..*"
)

// volumeUpdate replaces the files of a pod's volume atomically. Add writes each file into a new directory. Commit then
// switches the volume to that directory.
type volumeUpdate struct {
	dir, next string // the directories of the volume and of the new version
	gid       int
	names     map[string]bool // the visible top-level names
	same      bool            // all files so far are equal to those of the current version
	files     int
	// unchanged has those files, without their data. They take no memory unless a later one differs.
	unchanged []agentapi.Entry
	take      func(bytes, inodes int) error
}

func newVolumeUpdate(dir string, gid int, take func(bytes, inodes int) error) (vm.Files, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	if err := setOwner(dir, 0o755, gid); err != nil {
		return nil, err
	}
	next, err := os.MkdirTemp(dir, tempPattern)
	if err != nil {
		return nil, err
	}
	v := &volumeUpdate{dir: dir, next: next, gid: gid, names: map[string]bool{}, same: true, take: take}
	return v, setOwner(next, 0o755, gid)
}

// Add implements [vm.Files].
func (v *volumeUpdate) Add(e agentapi.Entry) error {
	if !filepath.IsLocal(e.File) {
		return fmt.Errorf("the path of file %q is outside of the volume", e.File)
	}
	v.files++
	top, _, _ := strings.Cut(filepath.Clean(e.File), "/")
	v.names[top] = true
	if v.same && sameFile(filepath.Join(v.dir, dataLink), e) {
		v.unchanged = append(v.unchanged, agentapi.Entry{File: e.File, Mode: e.Mode})
		return nil
	}
	v.same = false
	if err := v.copyUnchanged(); err != nil {
		return err
	}
	return v.write(e)
}

func (v *volumeUpdate) write(e agentapi.Entry) error {
	if err := v.take(len(e.Data), strings.Count(e.File, "/")+2); err != nil { // with its directories and its link
		return err
	}
	path := filepath.Join(v.next, e.File)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path, e.Data, 0o600); err != nil {
		return err
	}
	return setOwner(path, e.Mode, v.gid)
}

// copyUnchanged adds the unchanged files to the new version.
func (v *volumeUpdate) copyUnchanged() error {
	for _, e := range v.unchanged {
		f, err := safedir.OpenFile(filepath.Join(v.dir, dataLink), e.File, os.O_RDONLY, 0)
		if err != nil {
			return err
		}
		e.Data, err = io.ReadAll(io.LimitReader(f, maxEntry))
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
		if err := v.write(e); err != nil {
			return err
		}
	}
	v.unchanged = nil
	return nil
}

// sameFile reports whether the entry's file in dir has the same content and mode. A pod cannot write the file, but it
// can hold a lease on it, for which an ordinary open would wait.
func sameFile(dir string, e agentapi.Entry) bool {
	f, err := safedir.OpenFile(dir, e.File, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || uint32(info.Mode().Perm()) != e.Mode&0o777 || info.Size() != int64(len(e.Data)) {
		return false
	}
	have, err := io.ReadAll(io.LimitReader(f, info.Size()))
	return err == nil && string(have) == string(e.Data)
}

// Commit implements [vm.Files]. It replaces the current version with the new one.
func (v *volumeUpdate) Commit() error {
	current, err := os.Readlink(filepath.Join(v.dir, dataLink))
	if err == nil && v.same && countFiles(filepath.Join(v.dir, current)) == v.files {
		return v.Abandon()
	}
	if err := v.copyUnchanged(); err != nil {
		return errors.Join(err, v.Abandon())
	}
	link := filepath.Join(v.dir, nextLink)
	if err := safedir.RemoveAll(link); err != nil { // a subPath can have made it a directory
		return err
	}
	if err := os.Symlink(filepath.Base(v.next), link); err != nil {
		return err
	}
	if err := os.Rename(link, filepath.Join(v.dir, dataLink)); err != nil {
		return err
	}
	return v.updateLinks()
}

func countFiles(dir string) (n int) {
	// Ignore errors. At worst, they cause a needless update of the volume.
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			n++
		}
		return nil
	})
	return n
}

// updateLinks creates a symbolic link NAME -> ..data/NAME for each top-level file or directory of the volume. It also
// removes the directories of old versions, and the links to deleted files.
func (v *volumeUpdate) updateLinks() error {
	for name := range v.names {
		link := filepath.Join(v.dir, name)
		want := filepath.Join(dataLink, name)
		if have, err := os.Readlink(link); err == nil && have == want {
			continue
		}
		if info, err := os.Lstat(link); err == nil && info.Mode()&fs.ModeSymlink == 0 {
			continue // a mount point, which hides the key as on a kubelet
		}
		// The rename replaces an existing link atomically.
		temp := filepath.Join(v.dir, nextLink)
		if err := os.Symlink(want, temp); err != nil {
			return err
		}
		if err := os.Rename(temp, link); err != nil {
			return err
		}
	}
	entries, err := os.ReadDir(v.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		if name == dataLink || name == filepath.Base(v.next) || v.names[name] {
			continue
		}
		if !strings.HasPrefix(name, hiddenPrefix) && e.Type()&fs.ModeSymlink == 0 {
			continue // not created by the agent
		}
		if err := safedir.RemoveAll(filepath.Join(v.dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// Abandon implements [vm.Files].
func (v *volumeUpdate) Abandon() error { return safedir.RemoveAll(v.next) }
