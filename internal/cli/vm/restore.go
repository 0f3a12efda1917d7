package vm

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

func restoreCommand(f *flags) *cobra.Command {
	var yes, force bool
	cmd := f.waiting(&cobra.Command{
		Use: "restore NAME SNAPSHOT", Short: "Give a VM the disks of a snapshot", Args: cobra.ExactArgs(2),
		Long: `Give a VM the disks of a snapshot. A running VM is shut down, and started again.

If the command is interrupted, the VM stays stopped, with all its old disks or
all restored ones. The snapshot stays.`,
	}, func(ctx context.Context, s *session, args []string) error {
		m, all, err := s.findIdle(ctx, args[0])
		if err != nil {
			return err
		}
		r := &restore{power: power{session: s, vm: m, force: force}}
		if r.from, err = s.findSnapshot(all, args[0], args[1]); err != nil {
			return err
		} else if err := r.check(all); err != nil {
			return err
		} else if err := s.confirm(yes, r.String()); err != nil {
			return err
		} else if err := r.run(ctx); err != nil {
			return err
		}
		s.report(m)
		return nil
	})
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	bindForce(cmd, &force)
	return cmd
}

type restore struct {
	power
	from snapshot
	// wasOn is true if the restore has stopped the VM.
	wasOn bool
}

// check returns an error unless the snapshot is a whole copy of disks that the VM has now.
func (r *restore) check(all inventory) error {
	m, name := r.vm, r.from.Name
	switch err := m.checkStoppable(); {
	case err != nil:
		return err
	case r.from.root == nil || r.from.root != m.root():
		return fmt.Errorf("snapshot %s is of an earlier VM with the name %s, and not of this one: to get its data, run "+
			"kubectl nomad volume export -n %s %s", name, m.name, m.namespace, r.from.claims[0].Name)
	case !r.from.complete():
		return fmt.Errorf("snapshot %s is not complete (%s): see kubectl describe pvc -n %s %s", name, r.from.state(),
			m.namespace, r.from.Sources[0])
	}
	for _, claim := range r.from.claims {
		source := claim.Spec.DataSource.Name
		if !vmsnapshot.Copies(claim, all.claim(m.namespace, source)) {
			return fmt.Errorf("snapshot %s has a copy of claim %s, which was deleted since: move the data of its claims "+
				"with kubectl nomad volume export and import", name, source)
		} else if !slices.ContainsFunc(m.disks, func(d disk) bool { return d.claimName == source }) {
			return fmt.Errorf("snapshot %s has claim %s, which VM %s no longer has: add it again", name, source, m.name)
		}
	}
	return nil
}

func (r *restore) String() string {
	text := fmt.Sprintf("This erases all that VM %s has written to %s since snapshot %s, which is %s old.", r.vm.name,
		strings.Join(r.from.Sources, ", "), r.from.Name, age(r.from.moment()))
	for _, d := range r.vm.disks {
		if !d.readOnly && !slices.Contains(r.from.Sources, d.claimName) {
			text += " Claim " + d.claimName + " is not in the snapshot, and stays as it is."
		}
	}
	return text
}

func (r *restore) run(ctx context.Context) error {
	o := r.newOrder(r.vm, vmorder.Restore, r.from.Name)
	if err := o.carryOut(ctx, parts{prepared: r.shutDown, completing: "Copying the disks."}); err != nil {
		if o.last.State == vmorder.Confirmed {
			err = fmt.Errorf("%w\nthe restore may be carried out: its result will be an event of claim %s", err, o.root.Name)
		} else {
			err = fmt.Errorf("snapshot %s is not restored: %w", r.from.Name, err)
		}
		if r.wasOn && !r.vm.on() {
			err = fmt.Errorf("%w\nthe VM is not started again: for that, run %s", err, r.hint("start", r.vm.name))
		}
		return err
	}
	r.show.note("Restored snapshot %s.", r.from.Name)
	if err := r.reload(ctx); err != nil || !r.wasOn {
		return err
	} else if next := vmorder.Of(r.vm.root()); next.Open() && next.Kind == vmorder.Restore {
		return fmt.Errorf("VM %s stays stopped, because another command has begun %s", r.vm.name, next)
	}
	return r.start(ctx)
}

// shutDown runs when the leader has checked all that it can, and keeps new pods off the disks.
func (r *restore) shutDown(ctx context.Context) error {
	m, all, err := r.findAgain(ctx, r.vm) // the question may have taken long
	if err != nil {
		return err
	}
	*r.vm = *m
	for _, asked := range r.from.claims {
		if now := all.claim(asked.Namespace, asked.Name); now == nil || now.UID != asked.UID {
			return fmt.Errorf("another command has replaced snapshot %s", r.from.Name)
		}
	}
	if r.wasOn = m.on(); m.on() || m.pod != nil {
		return r.end(ctx)
	}
	note := stoppedIn(m.root()) // the leader adds to it
	note.Generation, note.Suspended = m.set.Generation, m.suspended()
	return r.remember(ctx, note)
}
