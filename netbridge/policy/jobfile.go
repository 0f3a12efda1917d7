package policy

import (
	"bytes"
	"encoding/json"
	"os"
	"sync"
)

// jobFile keeps the jobs of the local allocations for the next agent, which may start while Nomad is down. They never
// change, and Nomad has them, too. So a damaged file counts as missing.
type jobFile struct {
	path    string
	written []byte
}

type savedJob struct {
	ID       string `json:"id"`
	Confined bool   `json:"confined,omitempty"`
}

func (f *jobFile) load(into *sync.Map) {
	var saved map[string]savedJob
	if text, err := os.ReadFile(f.path); err != nil || json.Unmarshal(text, &saved) != nil {
		return
	}
	for allocation, j := range saved {
		if j.ID != "" {
			into.Store(allocation, job{j.ID, j.Confined})
		}
	}
}

func (f *jobFile) save(locals []local) error {
	saved := map[string]savedJob{}
	for _, l := range locals {
		if l.job.id != "" {
			saved[l.Owner.Container] = savedJob{l.job.id, l.job.confined}
		}
	}
	text, err := json.Marshal(saved)
	if err != nil || bytes.Equal(text, f.written) {
		return err
	}
	f.written = text
	if err := os.WriteFile(f.path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(f.path+".new", f.path)
}
