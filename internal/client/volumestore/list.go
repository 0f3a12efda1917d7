package volumestore

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

const (
	labelsDir = ".claims"
	// MarkPrefix begins the name of the file MarkPrefix+VOLUME+"."+ID, with which package transfer marks a volume.
	MarkPrefix = ".move."
)

// labelling keeps a label from appearing just after its volume has gone.
var labelling sync.Mutex

func (s Store) labelFile(name string) string { return filepath.Join(s.path(labelsDir), name) }

// List describes all volumes. It changes nothing, mounts nothing, and does not look into a volume.
func (s Store) List() (l volumeapi.Listing, _ error) {
	entries, err := os.ReadDir(string(s))
	if refusal := s.Check(); refusal != nil {
		l.Refusal = refusal.Error()
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return l, err
	}
	moves := map[string]string{}
	for _, e := range entries {
		if mark, ok := strings.CutPrefix(e.Name(), MarkPrefix); ok {
			volume, move, _ := strings.Cut(mark, ".")
			moves[volume] = move
		}
	}
	for _, e := range entries {
		if !isVolume(e) {
			continue
		}
		v, at := volumeapi.Stored{Volume: e.Name(), Move: moves[e.Name()]}, s.path(e.Name())
		d, _ := s.diskOf(v.Volume)
		if d != "" {
			at = d.image()
		}
		if info, err := os.Stat(at); err == nil { // a damaged volume is listed, too
			if v.Modified = info.ModTime().UTC(); d != "" {
				v.Size = info.Size()
			}
		}
		v.Label = s.readLabel(v.Volume)
		l.Volumes = append(l.Volumes, v)
	}
	return l, nil
}

func isVolume(e fs.DirEntry) bool { return validName.MatchString(e.Name()) && !e.Type().IsRegular() }

// readLabel takes a damaged label for a missing one: the leader writes it again.
func (s Store) readLabel(name string) (l volumeapi.Label) {
	if data, err := os.ReadFile(s.labelFile(name)); err != nil || json.Unmarshal(data, &l) != nil {
		return volumeapi.Label{}
	}
	return l
}

// Label returns the label of a volume, which can be zero. The error is [fs.ErrNotExist] if there is no such volume.
func (s Store) Label(name string) (volumeapi.Label, error) {
	if _, err := s.find(name); err != nil {
		return volumeapi.Label{}, err
	}
	return s.readLabel(name), nil
}

// SetLabel notes the claim of a volume, if that exists.
func (s Store) SetLabel(name string, label volumeapi.Label) error {
	labelling.Lock()
	defer labelling.Unlock()
	if _, err := s.find(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	data, _ := json.Marshal(label) // the type always marshals
	next := s.labelFile(".next")
	// There is no sync, because a pod is starting just now.
	if err := cmp.Or(s.Recognize(), os.MkdirAll(s.path(labelsDir), 0o700), os.WriteFile(next, data, 0o600)); err != nil {
		return err
	}
	return os.Rename(next, s.labelFile(name))
}

// dropLabel removes the label of a volume that is gone.
func (s Store) dropLabel(name string) {
	labelling.Lock()
	defer labelling.Unlock()
	if _, err := s.find(name); errors.Is(err, fs.ErrNotExist) {
		_ = os.Remove(s.labelFile(name)) // nothing reads the label of a missing volume
	}
}
