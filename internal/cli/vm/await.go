package vm

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
)

// A waiter polls, and shows the events of objects meanwhile.
type waiter struct {
	*session
	// goal completes "waiting for".
	goal    string
	objects []types.UID
	// seen has the count of each event that was handled.
	seen    map[types.UID]int32
	events  []corev1.Event
	said    map[string]bool
	warning string
	// pod is the latest one that is followed. A failed wait shows its console.
	pod *corev1.Pod
}

func (s *session) waitFor(goal string) *waiter {
	return &waiter{session: s, goal: goal, seen: map[types.UID]int32{}, said: map[string]bool{}}
}

// follow shows the later events of an object. With past, it also shows those that it has already.
func (w *waiter) follow(ctx context.Context, object metav1.Object, past bool) {
	if pod, ok := object.(*corev1.Pod); ok {
		w.pod = pod
	}
	if slices.Contains(w.objects, object.GetUID()) {
		return
	}
	w.objects = append(w.objects, object.GetUID())
	if !past {
		w.newEvents(ctx, object.GetUID())
	}
}

func (w *waiter) newEvents(ctx context.Context, object types.UID) (found []corev1.Event) {
	list, err := w.kube.CoreV1().Events(w.namespace).
		List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.uid=" + string(object)})
	for i := 0; err == nil && i < len(list.Items); i++ { // they are only for the user's eyes
		e := list.Items[i]
		if count, known := w.seen[e.UID]; !known || e.Count > count {
			w.seen[e.UID], found = e.Count, append(found, e)
		}
	}
	return found
}

// progressEvents are the reasons of the normal events that the user sees.
var progressEvents = []string{"Pulling", "Unpacking", "Converting", "Resumed", "ClonedFromVM", "UnknownUserData"}

// routine matches the warnings that each healthy start or copy can have.
var routine = regexp.MustCompile(`^Startup probe failed|the clone is in progress|waits until its snapshot|` +
	`object has been modified|provisioning failed for PVC|persistentvolumeclaim "[^"]*" not found`)

func (w *waiter) showEvents(ctx context.Context) {
	for _, object := range w.objects {
		for _, e := range w.newEvents(ctx, object) {
			w.events = append(w.events, e)
			switch warning := e.Type == corev1.EventTypeWarning; {
			case warning && routine.MatchString(e.Message):
			case e.Reason == "AwaitingUpload": // the earlier problems are over
				w.warning = e.Message
			case e.Reason == "Started":
				w.warning = ""
			case w.said[e.Message], e.Reason == "GuestKilled": // the last status of the pod has that, too
			case vmboot.ConditionFor(vmboot.State(e.Reason), false).Type != "": // the pod's status has it, if it still holds
			case warning:
				w.said[e.Message], w.warning = true, e.Message
				w.show.note("Warning: %s", e.Message)
			case slices.Contains(progressEvents, e.Reason):
				w.said[e.Message] = true
				w.show.note("%s", e.Message)
			}
		}
	}
}

// event returns the message of the first event with one of the reasons, as an error.
func (w *waiter) event(reasons ...string) error {
	if i := slices.IndexFunc(w.events, func(e corev1.Event) bool { return slices.Contains(reasons, e.Reason) }); i >= 0 {
		return errors.New(w.events[i].Message)
	}
	return nil
}

// until polls. It outlasts a restart of the API server.
func (w *waiter) until(ctx context.Context, done func() (bool, error)) (failed error) {
	defer func() {
		if w.show.clear(); failed != nil {
			w.showLastWords(ctx)
		}
	}()
	for begin, looked := time.Now(), time.Now(); ; {
		ok, err := done()
		if f, final := errors.AsType[failure](err); final {
			return f.error
		} else if apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) {
			return err
		} else if err != nil && ctx.Err() == nil {
			w.warning = err.Error()
		}
		if ok = ok && err == nil; ok || time.Since(looked) >= time.Second {
			looked = time.Now()
			w.showEvents(ctx)
		}
		if ok {
			return nil
		} else if !timeutil.Sleep(ctx, min(25*time.Millisecond+time.Since(begin)/20, 250*time.Millisecond)) {
			err := fmt.Errorf("stopped waiting for %s: %w", w.goal, context.Cause(ctx))
			if w.warning != "" {
				err = fmt.Errorf("%w. The last problem was: %s", err, w.warning)
			}
			return err
		}
	}
}

// A failure ends [waiter.until]. Other errors are tried again.
type failure struct{ error }

// fail passes nil on.
func fail(err error) error {
	if err == nil {
		return nil
	}
	return failure{err}
}

// currentPod returns nil if the VM has no pod.
func (s *session) currentPod(ctx context.Context, m *machine) (*corev1.Pod, error) {
	pod, err := s.kube.CoreV1().Pods(m.namespace).Get(ctx, m.podName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return pod, nil
}

// A start follows a VM until it is ready.
type start struct {
	*waiter
	vm *machine
	// old is the pod that must go first, if any.
	old     types.UID
	console time.Time
	// stale is until when the pod's status may still say that no client has UEFI, although one has just got it.
	stale time.Time
}

// metadataDelay is how long Nomad takes to place a pod after a change on a client.
const metadataDelay = 30 * time.Second

// beginStart must precede the change that starts the VM.
func (s *session) beginStart(ctx context.Context, m *machine, old *corev1.Pod) *start {
	st := &start{waiter: s.waitFor("VM " + m.name), vm: m}
	if m.pod != nil && old == nil {
		st.stale = time.Now().Add(metadataDelay)
	}
	if old != nil {
		st.old = old.UID
		st.follow(ctx, old, false)
	} else if m.pod != nil && isReady(m.pod) {
		st.follow(ctx, m.pod, false)
	}
	if m.set != nil && m.set.UID != "" {
		st.follow(ctx, m.set, false)
	}
	return st
}

// untilPod waits for a condition of the VM's new pod, which it stores in the machine.
func (st *start) untilPod(ctx context.Context, holds func(*corev1.Pod) (bool, error)) error {
	return st.until(ctx, func() (bool, error) {
		pod, err := st.currentPod(ctx, st.vm)
		if err != nil || pod == nil || pod.UID == st.old || pod.DeletionTimestamp != nil {
			return false, errors.Join(err, fail(st.event("FailedCreate")), fail(st.checkStillOn(ctx)))
		}
		st.vm.pod = pod
		st.follow(ctx, pod, true)
		st.followClaims(ctx, pod)
		reason, message := failureOf(pod)
		if pod.Spec.NodeName == "" && lacksUEFI(st.warning) { // its claim gets no volume
			reason, message = reasonNoUEFI, noUEFI
		}
		if reason == reasonNoUEFI && time.Now().Before(st.stale) {
			return false, nil
		} else if reason != "" {
			return false, fail(st.explain(reason, message))
		} else if pod.Status.Phase == corev1.PodSucceeded {
			return false, fail(fmt.Errorf("VM %s has ended", st.vm.name))
		}
		st.showBoot(ctx, pod)
		return holds(pod)
	})
}

// checkStillOn returns an error if no pod will come.
func (st *start) checkStillOn(ctx context.Context) error {
	if st.vm.set == nil {
		return nil
	}
	switch set, err := st.kube.AppsV1().StatefulSets(st.namespace).Get(ctx, st.vm.set.Name, metav1.GetOptions{}); {
	case apierrors.IsNotFound(err) || err == nil && set.UID != st.vm.set.UID:
		return fmt.Errorf("somebody has deleted VM %s", st.vm.name)
	case err == nil && !(&machine{set: set}).on():
		return fmt.Errorf("somebody has stopped VM %s", st.vm.name)
	}
	return nil
}

func (st *start) explain(reason, message string) error {
	if reason == string(vmboot.CloudInitFailed) {
		return fmt.Errorf("cloud-init has failed in VM %s (%s). The guest runs: to look into it, run %s",
			st.vm.name, reason, st.hint("exec", st.vm.name))
	}
	return fmt.Errorf("VM %s does not start (%s): %s", st.vm.name, reason, message)
}

// followClaims shows why a new claim gets no volume. The events of the pod only say that it has none.
func (st *start) followClaims(ctx context.Context, pod *corev1.Pod) {
	for i, d := range st.vm.disks {
		if pod.Spec.NodeName != "" {
			continue
		} else if d.claim != nil {
			st.follow(ctx, d.claim, false)
			continue
		}
		claim, err := st.kube.CoreV1().PersistentVolumeClaims(st.namespace).Get(ctx, d.claimName, metav1.GetOptions{})
		if err == nil {
			st.vm.disks[i].claim = claim
			st.follow(ctx, claim, true)
		}
	}
}

func (st *start) untilReady(ctx context.Context) error {
	return st.untilPod(ctx, func(pod *corev1.Pod) (bool, error) { return isReady(pod), nil })
}

// showBoot shows the last line of the console.
func (st *start) showBoot(ctx context.Context, pod *corev1.Pod) {
	if pod.Status.Phase != corev1.PodRunning || time.Since(st.console) < time.Second {
		return
	} else if st.console.IsZero() {
		st.show.note("The VM runs on %s.", describe(st.vm).Client)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	const shortest = 12 // a prompt says nothing
	if lines := st.consoleOf(ctx, pod, 1); len(lines) > 0 && len(lines[0]) >= shortest {
		st.show.state(strings.TrimSpace(lines[0]))
	}
	st.console = time.Now()
}
