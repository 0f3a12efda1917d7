package mounter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/fsgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// The reasons of events.
const (
	reasonMount   = "FailedMount" // as on a kubelet
	reasonUnmount = "FailedUnmount"
	reasonGroup   = "FailedFSGroup"
	reasonStalled = "VolumeNotResponding"
)

const (
	// callTimeout limits one call of a plugin or of mount(8), as on a kubelet.
	callTimeout = 2 * time.Minute
	// The pause after a failure doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = 500 * time.Millisecond, 16 * time.Second
)

// wish is the latest description of a volume.
type wish struct {
	podmount.Volume
	vm        bool
	namespace string
}

// mount is one volume of one pod.
type mount struct {
	*Manager
	pod              *pod
	volume           *volume
	id, name, target string
	updates          chan wish
	// stalled is true while the server does not answer. [Manager.mu] guards it.
	stalled bool

	// The other fields belong to the goroutine.

	// record is set as long as there may be something to undo.
	record *record
	// tried is true if the target may be mounted.
	tried bool
	// mounted is true if the volume has certainly been mounted since the boot.
	mounted bool
}

func (t *mount) run() {
	if prepared := t.mounted || t.prepare(); prepared && (podmount.IsShared(t.id) || podmount.IsNomad(t.id)) {
		t.watch()
	} else if prepared {
		t.keepLocal()
	}
	<-t.pod.ctx.Done()
	for pause := firstRetry; t.ctx.Err() == nil; pause = min(2*pause, lastRetry) {
		err := t.patiently(reasonUnmount, "unmounted", t.release)
		if err == nil {
			t.finish()
			return
		}
		t.warn(reasonUnmount, "UnmountVolume.TearDown failed for volume %q: %v", t.name, err)
		timeutil.Sleep(t.ctx, pause)
	}
}

// prepare returns false if the volume is no longer wanted.
func (t *mount) prepare() bool {
	var w wish
	var retry <-chan time.Time
	for pause := firstRetry; ; {
		select {
		case <-t.pod.ctx.Done():
			return false
		case w = <-t.updates:
			if w.Pending != "" { // nomad-kubelet may still be reading a Secret, which is not worth an event
				retry = time.After(t.Interval)
				continue
			}
		case <-retry:
		}
		err := t.patiently(reasonMount, "ready", func() error { return t.attempt(t.pod.ctx, &w) })
		switch {
		case t.pod.ctx.Err() != nil:
			return false
		case err == nil:
			t.change(func(s *mountdirs.State) { s.Prepared = append(s.Prepared, t.id) })
			return true
		}
		t.warn(reasonMount, "MountVolume.SetUp failed for volume %q: %v", t.name, err)
		// A pod that waits must not keep a dead staging mount from being replaced.
		if !inProgress(err) {
			if err := t.release(); err != nil {
				t.Log.Warn("undoing a failed mount failed", "pod", t.pod.uid, "volume", t.name, "error", err)
			}
		}
		retry, pause = time.After(pause), min(2*pause, lastRetry)
	}
}

func (t *mount) attempt(ctx context.Context, w *wish) (err error) {
	dir, grouped := t.target, false
	switch {
	case w.Pending != "":
		return errors.New(w.Pending)
	case podmount.IsNomad(t.id):
		dir, err = t.awaitNomad(ctx)
	case w.Local:
		dir, err = t.Local(ctx, t.id)
	default:
		if grouped, err = t.acquire(ctx, &w.Volume); err == nil {
			err = t.accept(ctx, w)
		}
	}
	if err == nil && w.Group != nil && !w.Group.DriverOnly && !grouped && !w.ReadOnly {
		err = t.setGroup(tenant.With(ctx, w.namespace), dir, w.Group)
	}
	return err
}

func (t *mount) setGroup(ctx context.Context, dir string, g *podmount.Group) error {
	result, err := fsgroup.Apply(ctx, dir, fsgroup.Change{GID: g.ID, OnRootMismatch: g.OnRootMismatch})
	if err != nil {
		return fmt.Errorf("apply fsGroup: %w", err)
	}
	if result.Refused > 0 {
		t.warn(reasonGroup, "fsGroup was not applied to %d files of volume %q: %v", result.Refused, t.name, result.Reason)
	}
	return nil
}

// patiently runs a step, and records an event if it takes long.
func (t *mount) patiently(reason, goal string, step func() error) error {
	slow := 2 * t.Interval
	defer time.AfterFunc(slow, func() { t.warn(reason, "Volume %q is still not %s after %v", t.name, goal, slow) }).Stop()
	return step()
}

// watch checks the mount until it dies or is no longer wanted.
func (t *mount) watch() {
	ctx, check := t.pod.ctx, t.check
	if podmount.IsNomad(t.id) {
		check = t.checkNomad
	}
	for first := true; ctx.Err() == nil; first = false {
		result := make(chan error, 1)
		go func() { result <- check(ctx) }()
		var err error
		stalled := false
		select {
		case err = <-result:
		case <-time.After(t.Interval):
			stalled = true
			t.change(func(*mountdirs.State) { t.stalled = true })
			t.warn(reasonStalled, "Volume %q does not respond. No container of the pod starts until it does", t.name)
			err = <-result
		}
		if err != nil {
			t.change(func(s *mountdirs.State) {
				s.Lost = cmp.Or(s.Lost, fmt.Sprintf("The mount of volume %q has died: %v", t.name, err))
			})
			return
		}
		if stalled || first { // an earlier agent may have seen it stalled
			t.change(func(*mountdirs.State) { t.stalled = false })
		}
		timeutil.Sleep(ctx, t.Interval)
	}
}

// change changes and stores the state of the pod, unless its volumes are no longer wanted.
func (t *mount) change(f func(*mountdirs.State)) {
	t.mu.Lock()
	f(&t.pod.state)
	for err := t.storeLocked(t.pod); err != nil; err = t.storeLocked(t.pod) {
		t.mu.Unlock()
		t.warn(reasonMount, "Cannot store the state of volume %q: %v", t.name, err)
		timeutil.Sleep(t.pod.ctx, t.Interval)
		t.mu.Lock()
	}
	t.mu.Unlock()
	t.Changed(t.pod.allocation)
}

func (t *mount) warn(reason, format string, args ...any) {
	if t.ctx.Err() == nil {
		message := fmt.Sprintf("%.900s", fmt.Sprintf(format, args...))
		t.Log.Warn("volume has a problem", "pod", t.pod.uid, "reason", reason, "message", message)
		t.Warn(t.pod.uid, reason, message)
	}
}

func (t *mount) finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.volume.references--; t.volume.references == 0 {
		delete(t.volumes, t.id)
	}
	if delete(t.pod.mounts, t.id); len(t.pod.mounts) == 0 {
		_ = os.Remove(t.root.Pod(t.pod.allocation)) // local volumes have no such directory
		delete(t.pods, t.pod.allocation)
		close(t.pod.gone)
	}
}
