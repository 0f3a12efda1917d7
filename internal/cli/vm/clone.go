package vm

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

func cloneCommand(f *flags) *cobra.Command {
	return f.waiting(&cobra.Command{
		Use: "clone NAME NEW", Short: "Start a new VM with copies of the disks of another", Args: cobra.ExactArgs(2),
		Long: `Start a new VM with copies of the disks of another, which can keep running.

The new VM has its own MAC, UUID, instance ID and address, and can be on any
client. It lacks the labels of the original, so no Service selects it.`,
	}, func(ctx context.Context, s *session, args []string) error {
		m, all, err := s.findIdle(ctx, args[0], vmorder.Snapshot)
		if err != nil {
			return err
		} else if err := errors.Join(checkName("VM", args[1]), m.checkCopyable()); err != nil {
			return err
		} else if m.set == nil {
			return m.checkLasting()
		}
		secret, err := s.ownSecret(ctx, m)
		if err != nil {
			return err
		} else if secret != nil {
			secret = secretFor(args[1], secret.Data[userDataVolume])
		}
		set, claims, err := cloneOf(m, args[1], secret != nil)
		if err != nil {
			return err
		} else if err := s.tryNew(ctx, all, set, secret, claims...); err != nil {
			return err
		}
		return s.runClone(ctx, set, secret, claims)
	})
}

// cloneOf returns the objects of a clone. Its claims get their data when its pod has a client, all from one moment.
func cloneOf(m *machine, name string, ownSecret bool) (*appsv1.StatefulSet, []*corev1.PersistentVolumeClaim, error) {
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: *m.set.Spec.DeepCopy()}
	spec, labels := &set.Spec, map[string]string{labelVM: name}
	spec.Replicas, spec.Ordinals, spec.ServiceName, spec.PodManagementPolicy = nil, nil, name, appsv1.ParallelPodManagement
	spec.Selector, spec.Template.Labels = &metav1.LabelSelector{MatchLabels: labels}, labels
	if _, given := spec.Template.Annotations[vmlan.MAC]; given { // without it, the cards would change their order
		mac := net.HardwareAddr{0x0a, 0, 0, 0, 0, 0}
		_, _ = rand.Read(mac[1:]) // it never fails
		spec.Template.Annotations[vmlan.MAC] = mac.String()
	}
	var claims []*corev1.PersistentVolumeClaim
	for _, d := range m.disks {
		if d.readOnly {
			continue
		} else if d.claim == nil || !isLocal(d.claim) {
			return nil, nil, fmt.Errorf("claim %s of VM %s has no local volume, and two VMs cannot share it", d.claimName, m.name)
		}
		claim := vmsnapshot.Clone(d.claim, d.volume+"-"+name+"-0")
		claim.Labels, claims = labels, append(claims, claim)
		if i := slices.IndexFunc(spec.Template.Spec.Volumes, func(v corev1.Volume) bool {
			return v.Name == d.volume && v.PersistentVolumeClaim != nil
		}); i >= 0 {
			spec.Template.Spec.Volumes[i].PersistentVolumeClaim.ClaimName = claim.Name
		}
	}
	for i := range spec.VolumeClaimTemplates {
		spec.VolumeClaimTemplates[i].Status = corev1.PersistentVolumeClaimStatus{}
	}
	for _, v := range spec.Template.Spec.Volumes {
		if ownSecret && v.Secret != nil && v.Secret.SecretName == userDataSecret(m.name) {
			v.Secret.SecretName = userDataSecret(name)
		}
	}
	return set, claims, nil
}

// createClone creates the objects of a clone, also after Ctrl-C. The claims come first, and stay as long as the
// StatefulSet may exist. Otherwise, it would make empty ones.
func (s *session) createClone(
	ctx context.Context, set *appsv1.StatefulSet, secret *corev1.Secret, claims []*corev1.PersistentVolumeClaim,
) (m *machine, made []*corev1.PersistentVolumeClaim, err error) {
	requests, cancel := creationContext(ctx)
	defer cancel()
	undo := func() error {
		ctx, cancel := cleanUpContext(ctx)
		defer cancel()
		return s.deleteClaims(ctx, made)
	}
	for _, claim := range claims {
		claim, err := s.kube.CoreV1().PersistentVolumeClaims(s.namespace).Create(requests, claim, metav1.CreateOptions{})
		if err != nil {
			return nil, nil, errors.Join(err, undo())
		}
		made = append(made, claim)
	}
	m, err = s.createSet(ctx, set, secret)
	if status, answered := errors.AsType[*apierrors.StatusError](err); m == nil && answered &&
		status.ErrStatus.Code < http.StatusInternalServerError {
		err = errors.Join(err, undo())
	} else if m == nil {
		err = fmt.Errorf("%w\nthe VM may exist. If %s lacks it, run kubectl delete pvc -n %s -l %s=%s, and try again",
			err, s.hint("list"), s.namespace, labelVM, set.Name)
	}
	return m, made, err
}

func (s *session) runClone(
	ctx context.Context, set *appsv1.StatefulSet, secret *corev1.Secret, claims []*corev1.PersistentVolumeClaim,
) error {
	m, made, err := s.createClone(ctx, set, secret, claims)
	if err != nil {
		return err
	}
	st := s.beginStart(ctx, m, nil)
	clear(st.seen)
	for _, claim := range made {
		st.follow(ctx, claim, true)
	}
	if err := st.untilReady(ctx); err != nil {
		return fmt.Errorf("%w\nthe VM stays: to remove it, run %s", err, s.hint("delete", m.name))
	}
	s.report(m)
	return nil
}

// checkSources returns an error if a VM is a clone that will never get its copy.
func (s *session) checkSources(all inventory, m *machine) error {
	for _, d := range m.disks {
		if c := d.claim; c != nil && c.Spec.VolumeName == "" && c.Spec.DataSource != nil && c.Labels[labelVM] == m.name &&
			!vmsnapshot.Copies(c, all.claim(m.namespace, c.Spec.DataSource.Name)) {
			return fmt.Errorf("VM %s is a clone whose source, claim %s, was deleted before the copy: run %s",
				m.name, c.Spec.DataSource.Name, s.hint("delete", m.name))
		}
	}
	return nil
}
