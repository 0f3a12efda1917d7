package mounter

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// volume is what the pods of a client share of one storage.
type volume struct {
	// references counts its mounts. [Manager.mu] guards it.
	references int
	usage      atomic.Pointer[Usage]

	// holders counts the mounts that have a record. It grows, and becomes 0, only during a turn.
	holders   int
	holdersMu sync.Mutex

	// turn guards the other fields. It is held during the calls of a plugin, which takes one at a time for a volume.
	turn *semaphore.Weighted
	// staged is true if the volume is certainly staged, and wasStaged if it has been since the boot.
	staged, wasStaged bool
}

func newVolume() *volume { return &volume{turn: semaphore.NewWeighted(1)} }

// acquire mounts a volume at the target. grouped is true if its driver applies the pod's fsGroup.
func (t *mount) acquire(ctx context.Context, v *podmount.Volume) (grouped bool, err error) {
	if err := t.volume.turn.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer t.volume.turn.Release(1)
	if v.NFS != nil {
		if err := t.hold(v); err != nil {
			return false, err
		}
		t.tried = true
		return false, mountNFS(ctx, v, t.target)
	}
	p, err := t.Plugins.open(ctx, v.CSI.Driver)
	if err != nil {
		return false, err
	}
	defer p.Close()
	if err := t.hold(v); err != nil {
		return false, err
	}
	staging := ""
	if p.stages() {
		staging = t.root.Staging(t.id)
	}
	if staging != "" && !t.volume.staged {
		if err := makeMountPoint(staging); err != nil {
			return false, err
		}
		if err := p.stage(ctx, v, staging); err != nil {
			return false, err
		}
		t.volume.staged, t.volume.wasStaged = true, true
	}
	t.tried = true
	err = p.publish(ctx, v, staging, t.target)
	t.mounted = t.mounted || err == nil
	return p.appliesGroup(), err
}

// release undoes all that [mount.acquire] may have done. The last holder unstages the volume.
func (t *mount) release() error {
	r, v := t.record, t.volume
	if r == nil {
		return nil
	}
	if left, err := t.turnOrLeave(); left || err != nil {
		return err
	}
	defer v.turn.Release(1)
	unpublish := func(p *plugin) error { return p.unpublish(t.ctx, r.Handle, t.target) }
	if err := t.undo(t.target, t.mounted, unpublish); err != nil {
		return err
	}
	t.tried, t.mounted = false, false
	if left, err := t.leave(1); left || err != nil {
		return err
	}
	v.staged = false
	staging := t.root.Staging(t.id)
	unstage := func(p *plugin) error { return p.unstage(t.ctx, r.Handle, staging) }
	if err := t.undo(staging, v.wasStaged, unstage); err != nil {
		return err
	}
	v.wasStaged = false
	_ = os.Remove(t.root.Volume(t.id)) // undo has reported what is left in it
	_, err := t.leave(0)
	return err
}

// turnOrLeave takes the volume's turn. Another pod can have it for minutes if the server hangs. So a mount that has
// only tried to stage leaves the volume to that pod.
func (t *mount) turnOrLeave() (left bool, err error) {
	if t.tried {
		return false, t.volume.turn.Acquire(t.ctx, 1)
	}
	for !t.volume.turn.TryAcquire(1) {
		if left, err := t.leave(1); left || err != nil {
			return left, err
		}
		if !timeutil.Sleep(t.ctx, 50*time.Millisecond) {
			return false, t.ctx.Err()
		}
	}
	return false, nil
}

// undo unmounts a path, and removes the mount point. If the plugin has never confirmed that mount, it need not confirm
// its end. So a pod whose volume or plugin does not exist can be deleted.
func (t *mount) undo(path string, confirmed bool, call func(*plugin) error) (err error) {
	var p *plugin
	if t.record.Driver == podmount.NFSDriver {
		err = unmountNFS(path)
	} else if p, err = t.Plugins.open(t.ctx, t.record.Driver); err == nil {
		defer p.Close()
		err = call(p)
	}
	switch mounted, unknown := mountdirs.IsMount(path); {
	case unknown != nil, err != nil && (mounted || confirmed && !notFound(err) || inProgress(err)):
		return errors.Join(err, unknown)
	case mounted:
		return fmt.Errorf("driver %s reports success, but %s is still mounted", t.record.Driver, path)
	}
	switch err := unix.Rmdir(path); {
	case errors.Is(err, unix.ENOTEMPTY), errors.Is(err, unix.ENOTDIR):
		t.Log.Warn("keeping files that were below a mount", "path", path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return &fs.PathError{Op: "rmdir", Path: path, Err: err}
	}
	return nil
}

// makeMountPoint does not look at an existing directory, as os.MkdirAll would.
func makeMountPoint(path string) error {
	if err := os.Mkdir(path, 0o750); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
