package prepull

import (
	"encoding/json"
	"os"
	"slices"
	"sync"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// claim is an image that the client has only for a wish. It is stored before the pull.
type claim struct {
	Namespace string       `json:"namespace"`
	Key       imageapi.Key `json:"key"`
}

// ledger keeps the claims across a restart of the agent.
type ledger struct {
	file string

	mu    sync.Mutex
	saved []claim
}

// load takes a damaged file for a missing one. Its images then stay until the disk is short.
func (l *ledger) load() []claim {
	if data, err := os.ReadFile(l.file); err != nil || json.Unmarshal(data, &l.saved) != nil {
		l.saved = nil
	}
	return l.saved
}

// save stores the result of current, if it has changed.
func (l *ledger) save(current func() []claim) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	claims := current()
	if slices.Equal(claims, l.saved) {
		return nil
	}
	data, _ := json.Marshal(claims) // the type always marshals
	if err := atomicwriter.WriteFile(l.file, data, 0o600); err != nil {
		return err
	}
	l.saved = claims
	return nil
}
