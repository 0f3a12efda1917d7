package mountdirs

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// States is a directory with the [State] of each allocation. A reboot must empty it, as it ends the mounts.
type States string

// System has the states of a machine.
const System States = "/run/nomad-kubelet/mounts"

// State is how far the agent has come with the volumes of an allocation.
type State struct {
	// Wanted has the IDs of all volumes, and Prepared of those that are mounted and have their group.
	Wanted   []string `json:"wanted,omitempty"`
	Prepared []string `json:"prepared,omitempty"`
	// Ready is true if containers may start: all volumes are prepared, and their servers answer.
	Ready bool `json:"ready,omitempty"`
	// Lost says which mount has died. It is final.
	Lost string `json:"lost,omitempty"`
	// Ephemeral has the other allocations that may use the mounts.
	Ephemeral []string `json:"ephemeral,omitempty"`
}

func (d States) path(allocation string) string { return filepath.Join(string(d), allocation+".json") }

// Read returns the state of an allocation, or zero if it has none.
func (d States) Read(allocation string) (s State, err error) {
	data, err := os.ReadFile(d.path(allocation))
	if err == nil {
		err = json.Unmarshal(data, &s)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return s, err
}

// Ready returns [State.Ready], and false if the state is unreadable.
func (d States) Ready(allocation string) bool {
	s, err := d.Read(allocation)
	return err == nil && s.Ready
}

// Write replaces the state of an allocation.
func (d States) Write(allocation string, s State) error {
	data, _ := json.Marshal(s) // the type always marshals
	next := d.path(allocation) + ".new"
	if err := errors.Join(os.MkdirAll(string(d), 0o700), os.WriteFile(next, data, 0o600)); err != nil {
		return err
	}
	return os.Rename(next, d.path(allocation))
}

// Delete deletes the state of an allocation, if it has one.
func (d States) Delete(allocation string) error { return os.RemoveAll(d.path(allocation)) }
