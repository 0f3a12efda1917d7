package mounter

import (
	"context"
	"errors"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
)

// Nomad mounts and unmounts the volumes of its own CSI plugins. The agent only looks at them.

// awaitNomad waits until Nomad has mounted the volume, and returns the path.
func (t *mount) awaitNomad(ctx context.Context) (string, error) {
	for pause := 20 * time.Millisecond; ; pause = min(pause+pause/4, t.Interval) {
		path, err := mountdirs.NomadTarget(t.pod.allocation, t.id)
		if !errors.Is(err, mountdirs.ErrNoNomadMount) || !timeutil.Sleep(ctx, pause) {
			return path, err
		}
	}
}

// checkNomad is [mount.check] for such a volume. A missing mount is no fault, because Nomad unmounts the volume before
// it reports the end of the pod.
func (t *mount) checkNomad(ctx context.Context) error {
	path, err := mountdirs.NomadTarget(t.pod.allocation, t.id)
	if err != nil {
		return nil
	}
	t.target = path
	if err := t.check(ctx); !errors.Is(err, errNoMount) {
		return err
	}
	return nil
}
