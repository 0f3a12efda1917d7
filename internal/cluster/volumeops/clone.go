package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// ErrCloning means that a clone is not complete yet.
var ErrCloning = errors.New("the clone is in progress")

const (
	// cloneWait is how long a clone may hold up the provisioner, which serves one claim at a time.
	cloneWait = 2 * time.Second
	// maxClones is how many clones copy at once.
	maxClones = 4
)

// Clone describes the volume for a claim with a dataSource.
type Clone struct {
	Claim *corev1.PersistentVolumeClaim
	// Volume and Size are as in [volumeapi.Order].
	Volume string
	Size   int64
	// Clients has the IDs of the clients that may get it, the best first.
	Clients []string
}

type clone struct {
	Clone
	meter meter
	// client and err are valid when done is closed.
	done   chan struct{}
	client string
	err    error
}

// Clone creates a volume with the files of the claim's dataSource, and returns its client. After [ErrCloning], call it
// again, at the latest when the claim changes. s may be nil.
func (s *Service) Clone(ctx context.Context, want Clone) (client string, err error) {
	if s == nil {
		return "", errors.New("this provisioner cannot clone: remove dataSource")
	} else if !closedWithin(ctx, cloneWait, s.started) {
		return "", errStarting
	}
	uid, limit := want.Claim.UID, time.Millisecond
	s.mu.Lock()
	c := s.clones[uid]
	if c == nil {
		c, limit = &clone{Clone: want, done: make(chan struct{})}, cloneWait
		s.clones[uid], s.promised[keyOf(want.Claim)] = c, want.Clients[0]
		go s.runClone(c)
	}
	s.mu.Unlock()
	if !closedWithin(ctx, limit, c.done) {
		return "", fmt.Errorf("%w: %s so far", ErrCloning, volumeapi.FormatBytes(c.meter.bytes.Load()))
	}
	if c.err != nil {
		s.forgetClone(c)
		return "", fmt.Errorf("dataSource: %w", c.err)
	}
	// The provisioner can ask again until it sees the PersistentVolume, and must get the same client.
	time.AfterFunc(patience, func() { s.forgetClone(c) })
	return c.client, nil
}

func (s *Service) forgetClone(c *clone) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clones[c.Claim.UID] == c {
		delete(s.clones, c.Claim.UID)
		delete(s.promised, keyOf(c.Claim))
	}
}

func (s *Service) runClone(c *clone) {
	begin := time.Now()
	s.cloning <- struct{}{}
	c.err = s.copyClone(s.term, c)
	<-s.cloning
	if close(c.done); c.err == nil && time.Since(begin) > cloneWait/2 {
		_, _ = s.touch(s.term, keyOf(c.Claim)) // or the provisioner asks within a minute
	}
}

func (s *Service) copyClone(ctx context.Context, c *clone) error {
	key := types.NamespacedName{Namespace: c.Claim.Namespace, Name: c.Claim.Spec.DataSource.Name}
	end, err := s.begin(key, cloned, false)
	if err != nil {
		return err
	}
	defer end()
	v, err := s.resting(ctx, key)
	if err != nil {
		return err
	}
	if least := v.claim.Spec.Resources.Requests.Storage(); c.Claim.Spec.Resources.Requests.Storage().Cmp(*least) < 0 {
		return fmt.Errorf("claim %s is larger: create a claim with at least %s", key, least)
	}
	if err := s.awaitIdle(ctx, v, cloned, patience); err != nil {
		return err
	}
	if s.inspect(ctx, v); v.problem != nil {
		return v.problem
	}
	if c.client = s.findClone(ctx, c); c.client != "" {
		return nil
	}
	var first error
	for _, c.client = range c.Clients {
		err := s.checkRoom(ctx, c.client, cmp.Or(c.Size, v.found.Bytes))
		if first = cmp.Or(first, err); err != nil {
			continue
		}
		release, err := s.Scaler.Protect(ctx, c.client)
		if first = cmp.Or(first, err); err != nil {
			continue
		}
		s.promise(keyOf(c.Claim), c.client)
		sent, err := s.copy(ctx, v, c.client, volumeapi.Order{Volume: c.Volume, Size: c.Size}, &c.meter)
		release()
		if sent.Omitted != "" {
			s.Recorder.Eventf(c.Claim, corev1.EventTypeWarning, "CloneIncomplete", "The clone lacks %s", sent.Omitted)
		}
		return err
	}
	return first
}

// findClone returns the client on which an earlier attempt has made the volume, or "". A volume appears only whole.
func (s *Service) findClone(ctx context.Context, c *clone) string {
	found := make([]volumeapi.Result, len(c.Clients))
	var all sync.WaitGroup
	for i, on := range c.Clients {
		all.Go(func() { found[i], _ = s.ask(ctx, on, volumeapi.Order{Action: volumeapi.Inspect, Volume: c.Volume}) })
	}
	all.Wait()
	if i := slices.IndexFunc(found, func(r volumeapi.Result) bool { return r.Exists }); i >= 0 {
		return c.Clients[i]
	}
	return ""
}
