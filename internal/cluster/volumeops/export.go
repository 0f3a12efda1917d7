package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// reasonNotFrozen is that of the event with [moment.warning].
const reasonNotFrozen = "GuestNotFrozen"

// An archive is one claim of an export.
type archive struct {
	*volume
	// admit lets pods have the claim again.
	admit func()
	// vm is nil unless a running VM writes to the claim. moment then has the data.
	vm     *reservation.Holder
	moment *moment
}

func (c *session) export(ctx context.Context) (sum volumeapi.Result, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var archives []*archive
	for i, name := range c.Claims {
		if slices.Contains(c.Claims[:i], name) {
			return sum, fmt.Errorf("claim %s is named twice", name)
		}
		admit, end, err := c.beginTask(c.key(name), exported, c.Live)
		if err != nil {
			return sum, err
		}
		defer end()
		a := &archive{admit: admit}
		if err := c.prepare(ctx, a, name); err != nil {
			return sum, err
		}
		archives = append(archives, a)
	}
	if err := c.captureAll(ctx, archives); err != nil {
		return sum, err
	}
	for _, a := range archives {
		r, err := c.sendArchive(ctx, a)
		if err != nil {
			return sum, a.moment.explain(err)
		}
		sum.Entries, sum.Bytes, sum.Omitted = sum.Entries+r.Entries, sum.Bytes+r.Bytes, cmp.Or(sum.Omitted, r.Omitted)
	}
	return sum, nil
}

// prepare finds the volume of an archive, and returns an error if a pod is in the way.
func (c *session) prepare(ctx context.Context, a *archive, claim string) (err error) {
	if a.volume, err = c.resting(ctx, c.key(claim)); err != nil {
		return err
	}
	if a.vm, err = c.runningVM(ctx, a.volume); err != nil {
		return err
	}
	if a.vm == nil && !c.Live {
		if err := c.awaitIdle(ctx, a.volume, exported, endingPods); err != nil {
			return fmt.Errorf("%w, or add --live", err)
		}
	}
	c.inspect(ctx, a.volume)
	return a.problem
}

// captureAll gives the archives of each VM one moment.
func (c *session) captureAll(ctx context.Context, rest []*archive) error {
	rest = slices.DeleteFunc(slices.Clone(rest), func(a *archive) bool { return a.vm == nil })
	for len(rest) > 0 {
		vm := rest[0].vm
		var group []*archive
		var volumes []*volume
		rest = slices.DeleteFunc(rest, func(a *archive) bool {
			if a.vm.UID == vm.UID {
				group, volumes = append(group, a), append(volumes, a.volume)
			}
			return a.vm.UID == vm.UID
		})
		c.note("Copying the disks of the VM in pod %s on its client.", vm.Name)
		m, err := c.capture(ctx, vm, volumes)
		if err != nil && c.Live { // the user has accepted such a copy
			c.note("Warning: the disks are read while they change, so the archive may be of no use: %v.", err)
			continue
		} else if err != nil {
			return err
		}
		c.note("The copy is of %s.", m)
		if others := len(writtenBy(vm)) - len(group); others > 0 {
			c.note("Other local claims of that VM: %d. For one moment of all, name them together, with --dir.", others)
		}
		if m.warning() != "" {
			c.note("Warning: %s", m.warning())
		}
		for _, a := range group {
			a.moment = m
			a.admit()
		}
	}
	return nil
}

func (c *session) sendArchive(ctx context.Context, a *archive) (volumeapi.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	source, err := c.sender(ctx, a.volume, volumeapi.Order{Live: c.Live, Moment: a.moment.id()})
	if err != nil {
		return volumeapi.Result{}, err
	}
	c.Recorder.Eventf(a.claim, corev1.EventTypeNormal, "VolumeExport", "%s exports the volume", c.user.Name())
	if a.moment != nil && a.moment.warning() != "" {
		c.Recorder.Event(a.claim, corev1.EventTypeWarning, reasonNotFrozen, a.moment.warning())
	}
	if len(c.Claims) > 1 {
		c.tell(volumeapi.Message{Archive: a.claim.Name})
	}
	meter, stop := c.measure(a.volume)
	defer stop()
	return source.CopyTo(io.MultiWriter(c.conn, meter))
}
