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

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// ErrCloning means that a clone is not complete yet.
var ErrCloning = errors.New("the clone is in progress")

var errClaimDeleted = errors.New("the claim is deleted")

const (
	// cloneWait is how long a new clone may hold up the provisioner, which serves one claim at a time. That spares a small
	// clone the warning that it is not complete.
	cloneWait = 2 * time.Second
	// After such a wait, a namespace gets none for restFactor times as long.
	restFactor = 19
)

// Clone describes the volume for a claim with a dataSource.
type Clone struct {
	Claim *corev1.PersistentVolumeClaim
	// Volume and Size are as in [volumeapi.Order].
	Volume string
	Size   int64
	// Clients has the IDs of the clients that may get it, the best first.
	Clients []string
	// Ended is optional. After [ErrCloning], it is called when [Service.Clone] has the result.
	Ended func()
}

type clone struct {
	Clone
	meter            meter
	cancel           context.CancelCauseFunc
	waited, deferred sync.Once
	// client and err are valid when done is closed.
	done   chan struct{}
	client string
	err    error
}

func (c *clone) hasEnded() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// Clone creates a volume with the files of the claim's dataSource, and returns its client. After [ErrCloning], call it
// again. s may be nil.
func (s *Service) Clone(ctx context.Context, want Clone) (client string, err error) {
	if s == nil {
		return "", errors.New("this provisioner cannot clone: remove dataSource")
	}
	c := s.cloneOf(want, want.Claim.DeletionTimestamp != nil)
	c.waited.Do(func() {
		if _, rests := s.waited.Get(want.Claim.Namespace); !rests {
			begin := time.Now()
			closedWithin(ctx, cloneWait, c.done)
			s.waited.Set(want.Claim.Namespace, true, restFactor*time.Since(begin))
		}
	})
	if !c.hasEnded() {
		if want.Ended != nil {
			c.deferred.Do(func() { go func() { <-c.done; want.Ended() }() })
		}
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

// CancelClone ends the clone of a deleted claim. If the copy is complete already, [Service.Clone] still returns its
// client, so that the provisioner can delete the volume. s may be nil.
func (s *Service) CancelClone(claim *corev1.PersistentVolumeClaim) {
	if s == nil {
		return
	}
	c := s.cloneOf(Clone{Claim: claim}, true) // the provisioner may be about to ask for the first time
	go func() {
		<-c.done
		time.AfterFunc(patience, func() { s.forgetClone(c) })
	}()
}

// cloneOf returns the clone of a claim, and starts it if there is none.
func (s *Service) cloneOf(want Clone, deleted bool) *clone {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clones[want.Claim.UID]
	if c == nil {
		ctx, cancel := context.WithCancelCause(s.term)
		c = &clone{Clone: want, cancel: cancel, done: make(chan struct{})}
		if s.clones[want.Claim.UID] = c; deleted {
			c.err = errClaimDeleted
			close(c.done)
		} else {
			s.promised[keyOf(want.Claim)] = want.Clients[0]
			go s.runClone(ctx, c)
		}
	}
	if deleted {
		c.cancel(errClaimDeleted)
		delete(s.groups, want.Claim.UID)
	}
	return c
}

func (s *Service) forgetClone(c *clone) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clones[c.Claim.UID] != c {
		return
	}
	delete(s.clones, c.Claim.UID)
	for _, other := range s.clones {
		if keyOf(other.Claim) == keyOf(c.Claim) { // a new claim has the name, and the promise
			return
		}
	}
	delete(s.promised, keyOf(c.Claim))
}

func (s *Service) runClone(ctx context.Context, c *clone) {
	if err := s.copyClone(ctx, c); err != nil {
		c.err = cmp.Or(context.Cause(ctx), err)
	}
	if c.err == nil || errors.Is(c.err, errClaimDeleted) {
		s.leaveGroup(c.Claim.UID)
	}
	c.cancel(nil)
	close(c.done)
}

func (s *Service) copyClone(ctx context.Context, c *clone) error {
	if !closedWithin(ctx, patience, s.started) {
		return errStarting
	}
	key := sourceOf(c.Claim)
	opened, err := s.opening.Acquire(ctx, key.String(), 1)
	if err != nil {
		return err
	}
	defer opened()
	leave, err := s.cloning.Acquire(ctx, key.Namespace, 1)
	if err != nil {
		return err
	}
	defer leave()
	admit, end, err := s.beginTask(key, cloned, false)
	if err != nil {
		return err
	}
	defer end()
	v, err := s.resting(ctx, key)
	if err == nil {
		err = checkSource(c.Claim, v)
	}
	if err != nil {
		return err
	}
	if least := v.claim.Spec.Resources.Requests.Storage(); c.Claim.Spec.Resources.Requests.Storage().Cmp(*least) < 0 {
		return fmt.Errorf("claim %s is larger: create a claim with at least %s", key, least)
	}
	// A group has its moment, whatever has happened to the VM since.
	var vm *reservation.Holder
	group := s.groupOf(c)
	if group == nil {
		if vm, err = s.runningVM(ctx, v); err == nil && vm == nil {
			err = s.awaitIdle(ctx, v, cloned, patience)
		}
		if err != nil {
			return err
		}
	}
	if s.inspect(ctx, v); v.problem != nil {
		return v.problem
	}
	if c.client = s.findClone(ctx, c.Clone); c.client != "" {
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
		defer release()
		s.promise(keyOf(c.Claim), c.client)
		if vm != nil {
			if group, err = s.newGroup(ctx, c, v, vm); err != nil {
				return err
			}
		}
		var m *moment
		if group != nil {
			admit()
			if m, err = group.await(ctx); err != nil {
				return err
			}
		}
		source, err := s.sender(ctx, v, volumeapi.Order{Moment: m.id()})
		if opened(); err != nil {
			return err
		}
		// The end of ctx stops only the sender. So the receiver still reports whether it has made the volume.
		order := volumeapi.Order{Namespace: key.Namespace, Volume: c.Volume, Size: c.Size}
		sent, err := s.deliver(s.term, source, c.client, order, &c.meter)
		if sent.Omitted != "" {
			s.Recorder.Eventf(c.Claim, corev1.EventTypeWarning, "CloneIncomplete", "The clone lacks %s", sent.Omitted)
		}
		if err == nil && group != nil {
			s.report(c, group)
		}
		return m.explain(err)
	}
	return first
}

// findClone returns the client on which an earlier attempt has made the volume, or "". A volume appears only whole.
func (s *Service) findClone(ctx context.Context, c Clone) string {
	found := make([]volumeapi.Result, len(c.Clients))
	var all sync.WaitGroup
	order := volumeapi.Order{Action: volumeapi.Inspect, Namespace: c.Claim.Namespace, Volume: c.Volume}
	for i, on := range c.Clients {
		all.Go(func() { found[i], _ = s.ask(ctx, on, order) })
	}
	all.Wait()
	if i := slices.IndexFunc(found, func(r volumeapi.Result) bool { return r.Exists }); i >= 0 {
		return c.Clients[i]
	}
	return ""
}
