package vm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	// longestFreeze is when the guest thaws by itself.
	longestFreeze = 2 * time.Second
	// captureTries is how often a capture begins, if the firmware's state changes just at that moment.
	captureTries = 3
	// cancelPatience is how long a capture that is cancelled waits until qemu has given up its files.
	cancelPatience = 10 * time.Second
	// stallInterval is how often a capture checks that a copy of the VM has moved. That can be one for which it waits.
	stallInterval = 5 * time.Minute
)

// A capture is a copy of volumes at one moment.
type capture struct {
	volumeapi.Moment
	create func() (*os.File, error)
	disks  []*diskCopy
	// firmware has the UEFI variables and the TPM's state, if the root volume is among the volumes.
	firmware []stateFile
}

// Capture returns what the VM has in the directories of volumes, as it is at one moment. The data is in empty files
// from create, which the caller must close. The guest runs meanwhile, and only its file systems are frozen briefly.
func (v *VM) Capture(
	ctx context.Context, volumes []string, create func() (*os.File, error),
) ([]volumetar.Overlay, volumeapi.Moment, error) {
	c := &capture{create: create}
	p := v.takenOver(ctx)
	if p == nil {
		return nil, c.Moment, errors.New("the VM does not run: wait for its start, or stop its pod")
	} else if !p.Control {
		return nil, c.Moment, machine.ErrNoControl
	}
	all := v.claimDisks(p.Process)
	var disks []claimDisk
	for _, volume := range volumes {
		before := len(disks)
		for _, d := range all {
			if d.volume == volume {
				disks = append(disks, d)
			}
		}
		if len(disks) == before {
			return nil, c.Moment, fmt.Errorf("the VM does not write to volume %s", filepath.Base(volume))
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go p.disks.watchCopies(ctx, cancel)
	done := v.withDisks(ctx, p, func(ctx context.Context) error { return v.capture(ctx, p, c, disks) })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		select {
		case <-done:
		case <-time.After(cancelPatience):
		}
		err = context.Cause(ctx)
	}
	if err != nil {
		p.disks.poke()
		return nil, volumeapi.Moment{}, err
	}
	overlays := make([]volumetar.Overlay, len(volumes))
	for i, volume := range volumes {
		overlays[i] = c.overlay(volume)
	}
	return overlays, c.Moment, nil
}

// watchCopies calls stalled if no copy moves for a while, until ctx ends.
func (w *diskWork) watchCopies(ctx context.Context, stalled func(error)) {
	for last := w.copied.Load(); timeutil.Sleep(ctx, stallInterval); last = w.copied.Load() {
		if w.copied.Load() == last {
			stalled(fmt.Errorf("qemu has copied nothing for %s: try again, or stop the pod", stallInterval))
		}
	}
}

// capture needs [VM.withDisks].
func (v *VM) capture(ctx context.Context, p *process, c *capture, disks []claimDisk) error {
	err := v.begin(ctx, p, c, disks)
	for try := 1; try < captureTries && errors.Is(err, errFirmwareChanged); try++ {
		if err = errors.Join(v.dropCopies(p.Context(), p), c.discard()); err == nil {
			err = v.begin(ctx, p, c, disks)
		}
	}
	if err == nil {
		err = v.awaitCopies(ctx, p, len(disks))
	}
	if dropped := v.dropCopies(p.Context(), p); err == nil { // qemu writes its last tables when it closes a file
		err = dropped
	}
	for _, d := range c.disks {
		if err == nil {
			err = d.finish(ctx)
		}
	}
	return err
}

// begin fixes the moment.
func (v *VM) begin(ctx context.Context, p *process, c *capture, disks []claimDisk) error {
	phase, err := p.Phase(ctx)
	if err != nil {
		return err
	} else if phase != machine.Running {
		return fmt.Errorf("the guest does not run (%s): try again when it does, or stop its pod", phase)
	}
	p.disks.tidy = false
	unfrozen := v.checkPorts(ctx, p)
	for i, d := range disks {
		target, err := addTarget(ctx, p.Monitor, i, d, c.create)
		if err != nil {
			return err
		}
		c.disks = append(c.disks, target)
	}
	var thaw func() error
	if unfrozen == nil {
		freezing, cancel := context.WithTimeout(ctx, longestFlush)
		defer cancel()
		thaw, unfrozen = v.freezeGuest(freezing, longestFreeze)
	}
	if err = ctx.Err(); err == nil {
		err = v.cut(ctx, p, c, disks)
	}
	if unfrozen == nil {
		unfrozen = thaw()
	}
	if c.Unfrozen = ""; unfrozen != nil {
		c.Unfrozen = fmt.Sprintf("%.300s", unfrozen)
	}
	return err
}

// cut starts the copies of all disks at once. The firmware's state fits if it is the same before and after.
func (v *VM) cut(ctx context.Context, p *process, c *capture, disks []claimDisk) (err error) {
	hasRoot := slices.ContainsFunc(disks, func(d claimDisk) bool { return !d.Claim })
	if hasRoot {
		if c.firmware, err = v.readFirmware(c.create); err != nil {
			return err
		}
	}
	var drives []string
	for _, d := range disks {
		drives = append(drives, d.ID)
	}
	err = p.Monitor.StartCopies(ctx, drives, p.disks.speed.Load())
	if c.At = time.Now(); err != nil || !hasRoot {
		return err
	}
	return v.checkFirmware(c.firmware)
}

// discard frees the files of a failed try.
func (c *capture) discard() (err error) {
	for _, d := range c.disks {
		err = errors.Join(err, d.file.Truncate(0))
	}
	c.disks, c.firmware = nil, nil
	return err
}

// ownFiles are the files of a root volume that change while a VM runs or stops. The copy of a running VM has no memory.
var ownFiles = []string{
	vmspec.MemoryDisk, diskfile.SavedFile, diskfile.UnfinishedFile, diskfile.GrowingFile, vmspec.FirmwareVars, vmspec.TPMState,
}

func (c *capture) overlay(volume string) (o volumetar.Overlay) {
	var hidden []string
	for _, d := range c.disks {
		if d.volume != volume {
			continue
		}
		hidden = append(hidden, d.name)
		o.Files = append(o.Files, volumetar.File{Path: d.name, Like: d.like, Content: d.content})
		if d.Claim {
			continue
		}
		for _, file := range ownFiles {
			hidden = append(hidden, filepath.Base(file))
		}
		for _, f := range c.firmware {
			o.Files = append(o.Files, f.File)
		}
	}
	o.Hides = func(name string) bool {
		return slices.Contains(hidden, name) || strings.HasPrefix(name, safedir.PartialPrefix)
	}
	return o
}
