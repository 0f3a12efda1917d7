package vm

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

func deleteCommand(f *flags) *cobra.Command {
	var yes bool
	cmd := f.waiting(&cobra.Command{
		Use: "delete NAME", Short: "Delete a VM with its disks and snapshots", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, s *session, args []string) error {
		m, all, err := s.findIdle(ctx, args[0])
		if err != nil {
			return err
		}
		d := deletion{power: power{session: s, vm: m}}
		if err := d.plan(all); err != nil {
			return err
		} else if err := s.confirm(yes, d.String()); err != nil {
			return err
		} else if err := d.checkUnchanged(ctx); err != nil {
			return err
		} else if err := d.run(ctx); err != nil {
			return err
		}
		fmt.Fprintf(s.out, "VM %s is deleted.\n", m.name)
		return nil
	})
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}

type deletion struct {
	power
	erased []*corev1.PersistentVolumeClaim
	kept   []string
}

func (d *deletion) plan(all inventory) error {
	m := d.vm
	if m.set != nil {
		if err := m.checkLasting(); err != nil {
			return err
		}
	} else if owner := metav1.GetControllerOf(m.pod); owner != nil {
		return fmt.Errorf("VM %s belongs to %s %s, which would replace it: delete or scale that", m.name, owner.Kind, owner.Name)
	}
	for _, snapshot := range all.snapshotsOf(m) {
		if !all.usedByOthers(m, snapshot.Sources[0]) {
			d.erased = append(d.erased, snapshot.claims...)
		}
	}
	for _, disk := range m.disks {
		if disk.claim != nil && disk.own && !all.usedByOthers(m, disk.claimName) {
			d.erased = append(d.erased, disk.claim)
		} else if disk.claim != nil {
			d.kept = append(d.kept, disk.claimName)
		}
	}
	return d.checkNoClone(all, d.erased)
}

// checkNoClone returns an error if a claim has yet to get its data from one of the sources.
func (s *session) checkNoClone(all inventory, sources []*corev1.PersistentVolumeClaim) error {
	for i := range all.claims {
		claim := &all.claims[i]
		if _, isSnapshot := vmsnapshot.Of(claim); isSnapshot || claim.Spec.VolumeName != "" || claim.DeletionTimestamp != nil ||
			slices.Contains(sources, claim) {
			continue
		}
		for _, source := range sources {
			if !vmsnapshot.Copies(claim, source) || source.DeletionTimestamp != nil {
				continue
			} else if m, err := s.pick(all, claim.Labels[labelVM]); err == nil {
				return fmt.Errorf("VM %s is a clone that has not got its copy of claim %s yet: first run %s, or %s",
					m.name, source.Name, s.hint("start", m.name), s.hint("delete", m.name))
			}
			return fmt.Errorf("claim %s is a clone that has not got its copy of claim %s yet: use it in a pod, or run "+
				"kubectl delete pvc -n %s %[1]s", claim.Name, source.Name, claim.Namespace)
		}
	}
	return nil
}

// checkUnchanged returns an error unless the answer to the question still holds.
func (d *deletion) checkUnchanged(ctx context.Context) error {
	m, all, err := d.findAgain(ctx, d.vm)
	if err != nil {
		return err
	}
	now := deletion{power: power{session: d.session, vm: m}}
	isNew := func(claim *corev1.PersistentVolumeClaim) bool {
		return claim.Spec.VolumeName != "" &&
			!slices.ContainsFunc(d.erased, func(named *corev1.PersistentVolumeClaim) bool { return named.UID == claim.UID })
	}
	if err := now.plan(all); err != nil {
		return err
	} else if o := vmorder.Of(m.root()); o.Open() {
		return busyError(m.name, o)
	} else if slices.ContainsFunc(now.erased, isNew) {
		return fmt.Errorf("VM %s has got another snapshot or disk meanwhile: run the command again", m.name)
	}
	*d = now
	return nil
}

func (all inventory) usedByOthers(m *machine, claim string) bool {
	return slices.ContainsFunc(all.machines(), func(other *machine) bool {
		return other.podName != m.podName && slices.ContainsFunc(other.disks, func(d disk) bool { return d.claimName == claim })
	})
}

func (d deletion) String() string {
	text := fmt.Sprintf("This deletes VM %s in namespace %s", d.vm.name, d.vm.namespace)
	if len(d.erased) > 0 {
		text += ", and erases " + claimList(d.erased)
	}
	if d.vm.root() == nil {
		text += ". Its root disk ends with it"
	}
	if len(d.kept) > 0 {
		text += ". These claims stay: " + strings.Join(d.kept, ", ")
	}
	return text + "."
}

func claimList(claims []*corev1.PersistentVolumeClaim) string {
	var names []string
	for _, c := range claims {
		names = append(names, fmt.Sprintf("%s (%s)", c.Name, c.Spec.Resources.Requests.Storage()))
	}
	return strings.Join(names, ", ")
}

// run deletes the StatefulSet last, so that the same command completes an interrupted one.
func (d deletion) run(ctx context.Context) error {
	m, e := d.vm, d.beginEnd(ctx, d.vm)
	if d.force = len(d.kept) == 0; d.force && e != nil { // nothing is left to shut down for
		e.ran = false
	}
	if err := d.askEnd(ctx, false); err != nil {
		return err
	} else if err := d.deleteClaims(ctx, d.erased); err != nil {
		return err
	} else if err := d.deleteSecret(ctx); err != nil {
		return err
	}
	if m.set != nil {
		if err := unlessGone(d.kube.AppsV1().StatefulSets(d.namespace).Delete(ctx, m.set.Name, only(m.set))); err != nil {
			return err
		}
	}
	_ = os.Remove(d.hostsOf(m).file) // it may be missing
	if err := d.finish(ctx, e); err != nil {
		return err
	}
	return d.awaitGone(ctx, d.erased)
}

func only(object metav1.Object) metav1.DeleteOptions {
	return *metav1.NewPreconditionDeleteOptions(string(object.GetUID()))
}

func (d deletion) deleteSecret(ctx context.Context) error {
	secret, err := d.ownSecret(ctx, d.vm)
	if secret == nil {
		return err
	}
	return unlessGone(d.kube.CoreV1().Secrets(d.namespace).Delete(ctx, secret.Name, only(secret)))
}

// ownSecret returns the user-data that `vm create` has stored for a VM, or nil.
func (s *session) ownSecret(ctx context.Context, m *machine) (*corev1.Secret, error) {
	if m.template.Labels[labelVM] != m.name || !slices.ContainsFunc(m.template.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Secret != nil && v.Secret.SecretName == userDataSecret(m.name)
	}) {
		return nil, nil
	}
	secret, err := s.kube.CoreV1().Secrets(s.namespace).Get(ctx, userDataSecret(m.name), metav1.GetOptions{})
	if err != nil || secret.Labels[nameLabel] != m.name {
		return nil, unlessGone(err)
	}
	return secret, nil
}

func (s *session) deleteClaims(ctx context.Context, claims []*corev1.PersistentVolumeClaim) error {
	for _, claim := range claims {
		err := s.kube.CoreV1().PersistentVolumeClaims(s.namespace).Delete(ctx, claim.Name, only(claim))
		if unlessGone(err) != nil && !apierrors.IsConflict(err) { // a conflict means that another claim has the name
			return err
		}
	}
	return nil
}

func (s *session) awaitGone(ctx context.Context, claims []*corev1.PersistentVolumeClaim) error {
	for _, claim := range claims {
		w := s.waitFor("the deletion of claim " + claim.Name)
		if err := w.until(ctx, func() (bool, error) {
			now, err := s.kube.CoreV1().PersistentVolumeClaims(s.namespace).Get(ctx, claim.Name, metav1.GetOptions{})
			if apierrors.IsNotFound(err) || err == nil && now.UID != claim.UID {
				return true, nil
			} else if err == nil {
				w.warning = "a pod still uses it"
			}
			return false, err
		}); err != nil {
			return err
		}
	}
	return nil
}
