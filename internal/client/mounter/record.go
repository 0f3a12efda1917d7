package mounter

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// record is a stored format. Its file is beside the mount point from before the first attempt to mount until after the
// unmount. It has only what an unmount needs, because attributes and options can be secret.
type record struct {
	Pod    string `json:"pod"`
	Name   string `json:"name"`
	Driver string `json:"driver"`
	Handle string `json:"handle,omitempty"`
}

const recordExt = ".json"

// hold writes the record and creates the parents of the mount points. The caller has the volume's turn.
func (t *mount) hold(v *podmount.Volume) error {
	if t.record == nil {
		r := &record{Pod: t.pod.uid, Name: t.name, Driver: v.Driver()}
		if v.CSI != nil {
			r.Handle = v.CSI.Handle
		}
		data, _ := json.Marshal(r) // the type always marshals
		if err := os.MkdirAll(filepath.Dir(t.target), 0o700); err != nil {
			return err
		}
		if err := atomicwriter.WriteFile(t.target+recordExt, data, 0o600); err != nil {
			return err
		}
		if err := fsync.Path(filepath.Dir(t.target)); err != nil {
			return err
		}
		t.record = r
		t.volume.holdersMu.Lock()
		t.volume.holders++
		t.volume.holdersMu.Unlock()
	}
	return os.MkdirAll(t.root.Volume(t.id), 0o700)
}

// leave undoes [mount.hold], if the volume has at least the given number of other holders.
func (t *mount) leave(others int) (left bool, err error) {
	t.volume.holdersMu.Lock()
	defer t.volume.holdersMu.Unlock()
	if t.volume.holders <= others {
		return false, nil
	}
	if err := os.Remove(t.target + recordExt); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	t.record = nil
	t.volume.holders--
	return true, nil
}

// resume reads the records. After a reboot, their volumes wait for the next [Manager.Set], which has the Secrets.
func (m *Manager) resume() error {
	pods := os.DirFS(m.root.Pod(""))
	files, err := fs.Glob(pods, "*/*"+recordExt)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, file := range files {
		allocation, id, _ := strings.Cut(strings.TrimSuffix(file, recordExt), "/")
		r := &record{}
		data, err := fs.ReadFile(pods, file)
		if err = errors.Join(err, json.Unmarshal(data, r)); err != nil || !podmount.IsShared(id) {
			m.Log.Error("skipping a damaged record of a mount", "file", m.root.Pod(file), "error", err)
			continue
		}
		t := m.addLocked(m.podLocked(allocation, r.Pod), id, r.Name)
		t.record, t.tried = r, true
		if t.volume.holders++; t.mounted {
			t.volume.staged, t.volume.wasStaged = true, true
		}
	}
	for allocation, p := range m.pods {
		if _, err := os.Stat(filepath.Join(m.Allocations, allocation)); errors.Is(err, fs.ErrNotExist) {
			m.forgetLocked(allocation)
		}
		for _, t := range p.mounts {
			go t.run()
		}
	}
	return err
}
