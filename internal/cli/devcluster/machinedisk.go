package devcluster

import (
	"context"
	"errors"
	"os"

	"github.com/google/uuid"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/loopdisk"
)

// diskSize is the size of a machine's disk with [Options.ClientDisks]. Only the written parts take space.
const diskSize = 32 << 30

func (m *Machine) disk() loopdisk.Disk { return loopdisk.Disk(m.dir()) }

func (m *Machine) mountDisk(ctx context.Context) error {
	if !m.c.opts.ClientDisks {
		return nil
	}
	return m.disk().Mount(ctx, diskSize)
}

// syncDisk completes the installation of a machine. Nomad does not sync the client's ID, nor Docker its images.
func (m *Machine) syncDisk() error {
	if !m.c.opts.ClientDisks {
		return nil
	}
	return m.disk().Sync()
}

// cutPower is [Machine.Kill] with [Options.ClientDisks]. The disk fails before the processes end, because their end
// unmounts the containers' file systems, and that would sync it.
func (m *Machine) cutPower(ctx context.Context) error {
	if err := errors.Join(m.Cut(ctx), m.saveLastPID()); err != nil {
		return err
	}
	if err := m.disk().Cut(); err != nil {
		return err
	}
	if err := errors.Join(m.c.Kill(ctx, m.Name), m.disk().Restore(ctx)); err != nil {
		return err
	}
	// Programs see by a new boot ID that the page cache is gone.
	return os.WriteFile(m.dir()+bootIDExt, []byte(uuid.NewString()+"\n"), 0o644)
}

func (m *Machine) removeDisk() error {
	if err := RemoveAll(m.dir()); err != nil {
		return err
	}
	return errors.Join(m.disk().Remove(), os.RemoveAll(m.dir()+lastPIDExt), os.RemoveAll(m.dir()+bootIDExt))
}
