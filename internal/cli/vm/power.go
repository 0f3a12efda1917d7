package vm

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func powerCommands(f *flags) (commands []*cobra.Command) {
	for _, v := range []struct {
		name, short string
		run         func(power, context.Context) error
		ends        bool
		beside      vmorder.Kind
	}{
		{name: "start", short: "Start or resume a VM, and wait until it is ready", run: power.start, beside: vmorder.Upload},
		{name: "stop", short: "Shut a VM down", run: power.stop, ends: true},
		{name: "restart", short: "Shut a VM down, and start it again", run: power.restart, ends: true},
	} {
		var force bool
		cmd := f.waiting(&cobra.Command{Use: v.name + " NAME", Short: v.short, Args: cobra.ExactArgs(1)},
			func(ctx context.Context, s *session, args []string) error {
				m, all, err := s.findIdle(ctx, args[0], v.beside)
				if err == nil && v.name != "stop" {
					err = s.checkSources(all, m)
				}
				if err == nil {
					err = v.run(power{s, m, force}, ctx)
				}
				if err == nil {
					s.report(m)
				}
				return err
			})
		if commands = append(commands, cmd); v.ends {
			bindForce(cmd, &force)
		}
	}
	return append(commands, suspendCommand(f))
}

func bindForce(cmd *cobra.Command, force *bool) {
	cmd.Flags().BoolVar(force, "force", false, "cut the power of a guest that has not shut down after two seconds")
}

func (s *session) report(m *machine) {
	fmt.Fprintf(s.out, "VM %s is %s.\n", m.name, strings.ToLower(m.state()))
}

// power starts and stops a VM. It keeps the machine up to date.
type power struct {
	*session
	vm *machine
	// force cuts the grace period short.
	force bool
}

func (p power) start(ctx context.Context) error {
	st := p.beginStart(ctx, p.vm, nil)
	if !p.vm.on() {
		if p.vm.pod != nil { // it is about to be deleted
			st.old = p.vm.pod.UID
			if err := p.deletePod(ctx, nil); err != nil {
				return err
			}
		}
		if err := p.patchSet(ctx, edit{"add", "/spec/replicas", 1}); err != nil {
			return err
		}
	}
	return st.untilReady(ctx)
}

func (p power) stop(ctx context.Context) error {
	m := p.vm
	if m.suspended() {
		return fmt.Errorf("VM %s is suspended: to shut its guest down, first run %s", m.name, p.hint("start", m.name))
	} else if err := m.checkLasting(); err != nil || m.pod == nil && !m.on() {
		return err
	} else if err := m.checkStoppable(); err != nil {
		return err
	} else if err := p.end(ctx); err != nil {
		return err
	}
	return p.checkOff(ctx)
}

// checkStoppable returns an error unless the VM outlasts the end of its pod.
func (m *machine) checkStoppable() error {
	if err := m.checkLasting(); err != nil {
		return err
	} else if policy := m.set.Spec.PersistentVolumeClaimRetentionPolicy; policy != nil && policy.WhenScaled == "Delete" {
		return fmt.Errorf("a stop would erase the disks of VM %s: set persistentVolumeClaimRetentionPolicy.whenScaled to Retain",
			m.name)
	}
	return m.checkDisksStay()
}

// checkDisksStay returns an error if only the pod keeps a claim from being erased.
func (m *machine) checkDisksStay() error {
	for _, d := range m.disks {
		if d.claim != nil && d.claim.DeletionTimestamp != nil && m.pod != nil {
			return fmt.Errorf("claim %s of VM %s is deleted, and would be erased with the end of its pod: save it with "+
				"kubectl nomad volume export -n %s %[1]s, and then delete the VM", d.claimName, m.name, m.namespace)
		}
	}
	return nil
}

// end shuts the VM down, and returns when its pod is gone.
func (p power) end(ctx context.Context) error {
	e := p.beginEnd(ctx, p.vm)
	if err := p.switchOff(ctx, false); err != nil {
		return err
	}
	return p.finish(ctx, e)
}

// finish deletes the pod of an ending, and reports the fate of its guest. e may be nil.
func (p power) finish(ctx context.Context, e *ending) error {
	if e == nil {
		return nil
	}
	var grace *int64
	if p.force {
		grace = new(int64(1)) // with 0, the pod would be gone before its guest
	} else if e.ran {
		p.show.note("Shutting the guest down.")
	}
	if err := p.deletePod(ctx, grace); err != nil {
		return err
	} else if err := e.await(ctx); err != nil {
		return err
	} else if fate := e.fate(ctx); fate != "" {
		printable.Fprintf(p.out, "%s\n", fate)
	}
	return nil
}

// switchOff takes the replica away. The note comes first, so that it holds also if the command is killed.
func (p power) switchOff(ctx context.Context, saving bool) error {
	m, last := p.vm, describe(p.vm)
	note := vmorder.Stopped{
		Generation: m.set.Generation, Suspended: saving, Address: last.Address, LANAddress: last.LANAddress, Client: last.Client,
	}
	if m.on() {
		note.Generation++
	}
	edits := []edit{{"add", "/spec/replicas", 0}}
	if saving { // any other change may have ended the pod
		edits = append([]edit{{"test", "/metadata/generation", m.set.Generation}}, edits...)
	}
	if err := p.askEnd(ctx, saving); err != nil {
		return err
	} else if err := p.remember(ctx, note); err != nil {
		return err
	} else if err := p.patchSet(ctx, edits...); err != nil || !saving {
		return err
	}
	_ = p.deletePod(ctx, nil) // the StatefulSet does that, too, but may be slow
	return nil
}

// reload reads the VM again.
func (p power) reload(ctx context.Context) error {
	m, _, err := p.findAgain(ctx, p.vm)
	if err == nil {
		*p.vm = *m
	}
	return err
}

func (p power) checkOff(ctx context.Context) error {
	if err := p.reload(ctx); err != nil || !p.vm.on() {
		return err
	}
	return fmt.Errorf("VM %s has ended, but somebody has started it again", p.vm.name)
}

// askEnd tells the pod how to end.
func (p power) askEnd(ctx context.Context, saving bool) error {
	pod, value := p.vm.pod, map[bool]string{true: suspend, false: onRequest}[saving]
	if pod == nil || !canSuspend(pod.Annotations) || pod.Annotations[translate.AnnotationVMOnStop] == value {
		return nil
	}
	if !saving && p.vm.template.Annotations[translate.AnnotationVMOnStop] == suspend {
		value = shutDown // earlier agents know only this value
	}
	now, err := p.kube.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType,
		annotationPatch(pod, map[string]*string{translate.AnnotationVMOnStop: &value}), metav1.PatchOptions{})
	if err == nil {
		p.vm.pod = now
	}
	return unlessGone(err)
}

func unlessGone(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// annotationPatch fails for another object of the same name. nil removes an annotation.
func annotationPatch(object metav1.Object, annotations map[string]*string) []byte {
	type metadata struct {
		UID         types.UID          `json:"uid"`
		Annotations map[string]*string `json:"annotations"`
	}
	patch, _ := json.Marshal(map[string]metadata{"metadata": {object.GetUID(), annotations}}) // strings always marshal
	return patch
}

func (p power) remember(ctx context.Context, note vmorder.Stopped) error {
	root := p.vm.root()
	if root == nil {
		return nil
	}
	note.Moved = root.Annotations[annotationMoved]
	now, err := p.kube.CoreV1().PersistentVolumeClaims(root.Namespace).Patch(ctx, root.Name, types.MergePatchType,
		annotationPatch(root, map[string]*string{vmorder.StoppedAnnotation: new(note.String())}), metav1.PatchOptions{})
	if err == nil {
		*root = *now
	}
	return err
}

// An edit is an operation of a JSON patch.
type edit struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// patchSet fails for another StatefulSet of the same name.
func (p power) patchSet(ctx context.Context, edits ...edit) error {
	patch, _ := json.Marshal(append([]edit{{"test", "/metadata/uid", p.vm.set.UID}}, edits...)) // the values always marshal
	sets := p.kube.AppsV1().StatefulSets(p.namespace)
	set, err := sets.Patch(ctx, p.vm.set.Name, types.JSONPatchType, patch, metav1.PatchOptions{})
	if err == nil {
		p.vm.set, p.vm.template = set, set.Spec.Template
	} else if now, _ := sets.Get(ctx, p.vm.set.Name, metav1.GetOptions{}); apierrors.IsInvalid(err) && now != nil &&
		now.UID != "" && (now.UID != p.vm.set.UID || now.Generation != p.vm.set.Generation) {
		return fmt.Errorf("somebody has changed VM %s meanwhile: look at it, and try again", p.vm.name)
	}
	return err
}

func (p power) deletePod(ctx context.Context, grace *int64) error {
	err := p.kube.CoreV1().Pods(p.namespace).Delete(ctx, p.vm.podName, metav1.DeleteOptions{
		GracePeriodSeconds: grace, Preconditions: &metav1.Preconditions{UID: &p.vm.pod.UID},
	})
	if apierrors.IsConflict(err) { // its successor has the name
		return nil
	}
	return unlessGone(err)
}

func (p power) restart(ctx context.Context) error {
	m := p.vm
	if m.set == nil {
		return m.checkLasting()
	} else if err := m.checkDisksStay(); err != nil {
		return err
	} else if resumes := m.suspended(); !m.on() || m.pod == nil {
		if m.pod != nil && p.force { // it is stopping
			if err := p.finish(ctx, p.beginEnd(ctx, m)); err != nil {
				return err
			}
		}
		if err := p.start(ctx); err != nil || !resumes {
			return err
		}
	}
	st, e := p.beginStart(ctx, m, m.pod), p.beginEnd(ctx, m)
	if err := p.askEnd(ctx, false); err != nil {
		return err
	} else if err := p.finish(ctx, e); err != nil {
		return err
	}
	return st.untilSuccessor(ctx)
}

// untilSuccessor is [start.untilReady] after an [ending], which has shown the events of the old pod.
func (st *start) untilSuccessor(ctx context.Context) error {
	st.newEvents(ctx, st.old)
	return st.untilReady(ctx)
}
