package vm

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storage "k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

// isLocal goes by the claim, because a user may not read volumes.
func isLocal(claim *corev1.PersistentVolumeClaim) bool {
	if provisioner := claim.Annotations[storage.AnnStorageProvisioner]; provisioner != "" {
		_, ours := site.OfProvisioner(provisioner)
		return ours
	}
	return strings.HasPrefix(storage.GetPersistentVolumeClaimClass(claim), claimcheck.Class)
}

// checkCopyable returns an error unless a VM has a local root disk with data.
func (m *machine) checkCopyable() error {
	switch root := m.root(); {
	case len(m.disks) == 0 || !m.disks[0].root:
		return fmt.Errorf("VM %s has no claim for its root disk: see docs/vms/disks.md", m.name)
	case root == nil || root.Spec.VolumeName == "" || m.pod != nil && m.pod.Status.Phase == corev1.PodPending:
		return fmt.Errorf("VM %s has not started yet: wait for it, or stop it", m.name)
	case !isLocal(root):
		return fmt.Errorf("the root disk of VM %s is not in a local claim: use the tools of its storage system", m.name)
	}
	return nil
}

func snapshotCommand(f *flags) *cobra.Command {
	return f.waiting(&cobra.Command{
		Use: "snapshot NAME SNAPSHOT", Short: "Copy the disks of a VM at one moment", Args: cobra.ExactArgs(2),
		Long: `Copy the local disks of a VM at one moment. The VM can keep running.

That moment is always before the end of the command. A snapshot is on the same
client as the VM, so it is no backup.`,
	}, func(ctx context.Context, s *session, args []string) error {
		m, _, err := s.findIdle(ctx, args[0])
		if err != nil {
			return err
		} else if err := errors.Join(checkName("snapshot", args[1]), m.checkCopyable()); err != nil {
			return err
		}
		t := &taker{order: s.newOrder(m, vmorder.Snapshot, args[1]), of: m}
		if err := t.run(ctx); err != nil {
			return err
		}
		fmt.Fprintf(s.out, "VM %s has the snapshot %s. It is on the same client, so it is no backup.\n", m.name, args[1])
		return nil
	})
}

// A taker takes a snapshot.
type taker struct {
	*order
	of   *machine
	made []*corev1.PersistentVolumeClaim
}

func (t *taker) run(ctx context.Context) error {
	t.follow(ctx, t.root, false)
	err := t.carryOut(ctx, parts{accepted: t.makeClaims, preparing: "Copying the disks."})
	switch {
	case err == nil:
		return nil
	case t.last.State == vmorder.Confirmed:
		return fmt.Errorf("%w\nthe copy is made, and the snapshot may still appear in %s", err, t.hint("snapshots", t.vm))
	case t.last.State == vmorder.Failed || errors.Is(err, vmorder.ErrGone): // until then, a leader needs the claims
		ctx, cancel := cleanUpContext(ctx)
		defer cancel()
		err = errors.Join(err, t.deleteClaims(ctx, t.made))
	}
	return fmt.Errorf("no snapshot was taken: %w", err)
}

// makeClaims replaces those of a failed snapshot. No other order can change the VM or its snapshots by now.
func (t *taker) makeClaims(ctx context.Context) error {
	m, all, err := t.findAgain(ctx, t.of)
	if err != nil {
		return err
	}
	of := vmsnapshot.Snapshot{Name: t.last.Snapshot}
	for _, old := range all.snapshots() {
		if old.Name != of.Name || old.Sources[0] != t.root.Name {
			continue
		} else if !old.empty() {
			whose := map[bool]string{true: "an earlier VM %s has left a snapshot %s", false: "VM %s has a snapshot %s already"}
			return fmt.Errorf(whose[old.root == nil]+": use another name, or run %s", m.name, of.Name,
				t.hint("delete-snapshot", m.name, of.Name))
		} else if err := t.deleteClaims(ctx, old.claims); err != nil {
			return err
		} else if err := t.awaitGone(ctx, old.claims); err != nil {
			return err
		}
	}
	var sources []*corev1.PersistentVolumeClaim
	for _, d := range m.disks {
		if d.claim != nil && d.claim.Spec.VolumeName != "" && isLocal(d.claim) && !d.readOnly {
			of.Sources, sources = append(of.Sources, d.claimName), append(sources, d.claim)
		} else if !d.readOnly {
			t.show.note("Warning: the snapshot lacks claim %s, which has no local volume.", d.claimName)
		}
	}
	for _, source := range sources {
		claim := of.Claim(source)
		if m.suspended() {
			claim.Annotations[vmorder.StoppedAnnotation] = vmorder.Stopped{Suspended: true}.String()
		}
		claim, err := t.kube.CoreV1().PersistentVolumeClaims(t.namespace).Create(ctx, claim, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		t.made = append(t.made, claim)
	}
	return nil
}

func deleteSnapshotCommand(f *flags) *cobra.Command {
	var yes bool
	cmd := f.waiting(&cobra.Command{Use: "delete-snapshot NAME SNAPSHOT", Short: "Delete a snapshot", Args: cobra.ExactArgs(2)},
		func(ctx context.Context, s *session, args []string) error {
			return s.deleteSnapshot(ctx, args[0], args[1], yes)
		})
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}

func (s *session) deleteSnapshot(ctx context.Context, vm, name string, yes bool) error {
	all, err := s.inventory(ctx, s.namespace)
	if err != nil {
		return err
	}
	found, err := s.findSnapshot(all, vm, name)
	if err != nil {
		return err
	} else if err := s.checkNoClone(all, found.claims); err != nil {
		return err
	} else if err := s.confirm(yes, "This erases "+claimList(found.claims)+"."); err != nil {
		return err
	}
	if found.root != nil {
		o, err := s.orderIn(ctx, found.root)
		if err == nil && o.Open() && o.Snapshot == name {
			err = s.awaitTurn(ctx, vm, found.root, o)
		}
		if err != nil && !errors.Is(err, vmorder.ErrGone) {
			return err
		}
	}
	if err := s.deleteClaims(ctx, found.claims); err != nil {
		return err
	} else if err := s.awaitGone(ctx, found.claims); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "Snapshot %s of VM %s is deleted.\n", name, vm)
	return nil
}
