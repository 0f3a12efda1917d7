package agent

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

const (
	// claimInterval is the shortest pause between two measurements of a claim, as on a kubelet.
	claimInterval = time.Minute
	// claimRest is how many times longer than a measurement the pause after it is, at least.
	claimRest = 20
	// claimKeep is how long an overdue measurement is kept.
	claimKeep = 10 * time.Minute
)

// claimMeter measures claims for metrics. It works in the background, because a request cannot wait for many files.
type claimMeter struct {
	mu     sync.Mutex
	claims map[string]*meteredClaim // by path
	slots  *share.Semaphore
}

type meteredClaim struct {
	last *agentapi.ClaimStats
	due  time.Time
	busy bool
}

// claimPath returns the path for an entry of [agentapi.ClaimsRequest.Dirs].
func (a *Agent) claimPath(dir string) string {
	if validVolume.MatchString(dir) {
		return podfiles.Persistent(a.Allocations, dir)
	}
	return dir
}

// latest returns the last measurement of a directory, or nil. It starts the next one if that is due.
func (m *claimMeter) latest(path, namespace string) *agentapi.ClaimStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.claims == nil {
		m.claims, m.slots = map[string]*meteredClaim{}, newMeasurements()
	}
	maps.DeleteFunc(m.claims, func(_ string, c *meteredClaim) bool { return !c.busy && time.Since(c.due) > claimKeep })
	c := m.claims[path]
	if c == nil {
		c = &meteredClaim{}
		m.claims[path] = c
	}
	if !c.busy && time.Now().After(c.due) && filepath.IsAbs(path) {
		c.busy = true
		go m.update(path, namespace, c)
	}
	return c.last
}

func (m *claimMeter) update(path, namespace string, c *meteredClaim) {
	release, _ := m.slots.Acquire(context.Background(), namespace, 1) // only the context could fail it
	begin := time.Now()
	stats := measureClaim(path)
	release()
	m.mu.Lock()
	defer m.mu.Unlock()
	*c = meteredClaim{last: stats, due: time.Now().Add(max(claimInterval, claimRest*time.Since(begin)))}
}

// measureClaim returns nil if the directory is missing or unreadable.
func measureClaim(path string) *agentapi.ClaimStats {
	on, err := fileSystems(path)
	if err != nil {
		return nil
	}
	u, err := diskusage.Of(context.Background(), path) // it has a time limit
	if _, beyond := errors.AsType[diskusage.LimitError](err); err != nil && !beyond {
		return nil
	}
	return &agentapi.ClaimStats{At: time.Now(), Used: agentapi.Amount{Bytes: u.Bytes, Inodes: u.Inodes}, On: on[0]}
}
