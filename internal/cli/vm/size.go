package vm

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A size has the flags of the same names. A zero quantity is not given.
type size struct{ cpus, memory, disk quantity }

// apply changes the requests, and those limits that would be in the way.
func (z size) apply(r *corev1.ResourceRequirements) (changed bool) {
	for name, q := range map[corev1.ResourceName]resource.Quantity{"cpu": z.cpus.Quantity, "memory": z.memory.Quantity} {
		old, asked := r.Requests[name]
		if q.IsZero() || q.Equal(old) {
			continue
		} else if r.Requests == nil {
			r.Requests = corev1.ResourceList{}
		}
		if limit, limited := r.Limits[name]; limited && (!asked || limit.Equal(old) || limit.Cmp(q) < 0) {
			r.Limits[name] = q
		}
		r.Requests[name], changed = q, true
	}
	return changed
}

func resizeCommand(f *flags) *cobra.Command {
	var z size
	cmd := f.waiting(&cobra.Command{
		Use: "resize NAME", Short: "Change the CPUs, the memory or the disk of a VM", Args: cobra.ExactArgs(1),
		Long: `Change the CPUs, the memory or the disk of a VM.

Other CPUs or memory restart a running VM. Its disk grows while it runs, and
cannot shrink.`,
		Example: "  kubectl nomad vm resize web --cpus 4 --memory 8Gi --disk 50Gi",
	}, func(ctx context.Context, s *session, args []string) error {
		m, _, err := s.findIdle(ctx, args[0])
		if err == nil {
			err = resize{power{session: s, vm: m}, z}.run(ctx)
		}
		if err == nil {
			s.report(m)
		}
		return err
	})
	z.bind(cmd.Flags(), "", "", "")
	cmd.MarkFlagsOneRequired("cpus", "memory", "disk")
	return cmd
}

type resize struct {
	power
	size
}

func (r resize) run(ctx context.Context) error {
	m, root := r.vm, r.vm.root()
	template := *m.template.DeepCopy()
	changes := r.apply(&template.Spec.Containers[0].Resources)
	switch {
	case !r.disk.IsZero() && root == nil:
		return fmt.Errorf("--disk: VM %s has no claim for its root disk: see docs/vms/disks.md", m.name)
	case !r.disk.IsZero() && r.disk.Cmp(*sizeOf(root)) < 0:
		return fmt.Errorf("--disk: a disk cannot shrink: use at least %s", sizeOf(root))
	case changes && m.suspended():
		return fmt.Errorf("VM %s is suspended, and its memory would not fit: first run %s", m.name, r.hint("start", m.name))
	case changes:
		if err := cmp.Or(m.checkLasting(), m.checkDisksStay()); err != nil {
			return err
		} else if err := r.tryPod(ctx, m.set, template, m.pod != nil); err != nil {
			return err
		}
	}
	if !r.disk.IsZero() {
		if err := r.grow(ctx, root); err != nil {
			return err
		}
	}
	if !changes {
		return nil
	}
	return r.replace(ctx, template.Spec.Containers[0])
}

// sizeOf returns what a claim has. Its request can be one that was refused.
func sizeOf(claim *corev1.PersistentVolumeClaim) *resource.Quantity {
	if has := claim.Status.Capacity.Storage(); !has.IsZero() && has.Cmp(*claim.Spec.Resources.Requests.Storage()) < 0 {
		return has
	}
	return claim.Spec.Resources.Requests.Storage()
}

func (r resize) grow(ctx context.Context, root *corev1.PersistentVolumeClaim) error {
	claims, w := r.kube.CoreV1().PersistentVolumeClaims(r.namespace), r.waitFor("the larger disk")
	w.follow(ctx, root, false)
	patch := fmt.Appendf(nil, `{"metadata": {"uid": %q}, "spec": {"resources": {"requests": {"storage": %q}}}}`,
		root.UID, r.disk.String())
	if _, err := claims.Patch(ctx, root.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return err
	}
	err := w.until(ctx, func() (bool, error) {
		now, err := claims.Get(ctx, root.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		for _, c := range now.Status.Conditions {
			w.warning = c.Message
		}
		return now.Status.Capacity.Storage().Cmp(r.disk.Quantity) >= 0, nil
	})
	if err == nil {
		r.show.note("The disk has %s. cloud-init grows its partition at the next boot.", r.disk.String())
	}
	return err
}

func (r resize) replace(ctx context.Context, c corev1.Container) error {
	m, note := r.vm, stoppedIn(r.vm.root())
	st, e := r.beginStart(ctx, m, m.pod), r.beginEnd(ctx, m)
	if err := r.askEnd(ctx, false); err != nil {
		return err
	}
	if err := r.patchSet(ctx, edit{"add", "/spec/template/spec/containers/0/resources", c.Resources}); err != nil {
		return err
	} else if !m.on() {
		note.Generation, note.Suspended = m.set.Generation, false
		return r.remember(ctx, note)
	}
	if m.pod != nil {
		// Not every StatefulSet replaces the pod by itself. But it must know the new template first.
		if err := st.until(ctx, func() (bool, error) {
			set, err := r.kube.AppsV1().StatefulSets(r.namespace).Get(ctx, m.set.Name, metav1.GetOptions{})
			return err == nil && observed(set, m.set.Generation), err
		}); err != nil {
			return err
		} else if err := r.finish(ctx, e); err != nil {
			return err
		}
	}
	return st.untilSuccessor(ctx)
}

func observed(set *appsv1.StatefulSet, generation int64) bool {
	return set.Status.ObservedGeneration >= generation
}
