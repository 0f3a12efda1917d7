package vm

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

// killedCode is the exit code of a VM whose power is cut.
const killedCode = 137

// An ending follows the pod of a VM to its end. Only the pod's last status tells how the guest has ended.
type ending struct {
	*waiter
	vm string
	// pod is as it was last seen, in the list with the resource version.
	pod     *corev1.Pod
	version string
	ran     bool
}

// beginEnd must precede the change that ends the pod. It returns nil if the VM has none.
func (s *session) beginEnd(ctx context.Context, m *machine) *ending {
	if m.pod == nil {
		return nil
	}
	e := &ending{waiter: s.waitFor("the end of VM " + m.name), vm: m.name, pod: m.pod, ran: stateOf(m.pod).Running != nil}
	e.follow(ctx, m.pod, false)
	_, _ = e.look(ctx) // the wait reports an error
	return e
}

func stateOf(pod *corev1.Pod) corev1.ContainerState {
	if all := pod.Status.ContainerStatuses; len(all) > 0 {
		return all[0].State
	}
	return corev1.ContainerState{}
}

func (e *ending) selector() string { return "metadata.name=" + e.pod.Name }

func (e *ending) look(ctx context.Context) (gone bool, _ error) {
	list, err := e.kube.CoreV1().Pods(e.pod.Namespace).List(ctx, metav1.ListOptions{FieldSelector: e.selector()})
	if err != nil {
		return false, err
	}
	for i := range list.Items {
		if list.Items[i].UID == e.pod.UID {
			e.pod, e.version = &list.Items[i], list.ResourceVersion
			return false, nil
		}
	}
	return true, nil
}

// await returns when the pod is gone. e may be nil.
func (e *ending) await(ctx context.Context) error {
	if e == nil {
		return nil
	}
	return e.until(ctx, func() (bool, error) { return e.look(ctx) })
}

// fate returns a sentence unless the guest has shut down, or has not run. It follows [ending.await].
func (e *ending) fate(ctx context.Context) string {
	if e == nil || !e.ran {
		return ""
	}
	const unclean = "Its disks are as after a power cut."
	switch end := e.lastState(ctx).Terminated; {
	case end == nil || end.Reason == "ContainerStatusUnknown":
		return fmt.Sprintf("The pod of VM %s is gone, but does not say that its guest has shut down.", e.vm)
	case end.Reason == "OOMKilled":
		return fmt.Sprintf("The guest of VM %s was killed for lack of memory. %s", e.vm, unclean)
	case end.ExitCode == killedCode:
		return fmt.Sprintf("The guest of VM %s has not shut down, and was killed. %s", e.vm, unclean)
	case end.ExitCode != 0 && len(e.pod.Spec.Containers[0].Command)+len(e.pod.Spec.Containers[0].Args) == 0:
		return strings.TrimSpace(fmt.Sprintf("The guest of VM %s has crashed with exit code %d. %s %.500s", e.vm, end.ExitCode,
			unclean, end.Message))
	}
	return ""
}

// lastState asks for the changes since the last look, because a pod goes right after its last status.
func (e *ending) lastState(ctx context.Context) corev1.ContainerState {
	if state := stateOf(e.pod); state.Terminated != nil || e.version == "" {
		return state
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	changes, err := e.kube.CoreV1().Pods(e.pod.Namespace).
		Watch(ctx, metav1.ListOptions{FieldSelector: e.selector(), ResourceVersion: e.version})
	if err != nil {
		return stateOf(e.pod)
	}
	defer changes.Stop()
	for change := range changes.ResultChan() {
		if pod, ok := change.Object.(*corev1.Pod); ok && pod.UID == e.pod.UID && change.Type == watch.Deleted {
			return stateOf(pod)
		}
	}
	return stateOf(e.pod)
}
