package podprobe

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
)

// probePod is the pod of one probe.
type probePod struct {
	Target
	name string
	// Pod is the last version that await has seen. It is nil before create.
	*corev1.Pod
	changes <-chan watch.Event
	gone    bool
}

// sharedDir is where all containers of a probe's pod have the same emptyDir volume.
const sharedDir = "/shared"

// shortGrace is the grace period of the pods whose probe does not test it.
const shortGrace int64 = 1

// container returns a container that runs a shell script in [sharedDir]. If the script fails, its output appears in the
// pod's status.
func (p *probePod) container(name, script string) corev1.Container {
	return corev1.Container{
		Name: name, Image: p.Image, Command: []string{"sh", "-c", script}, WorkingDir: sharedDir,
		VolumeMounts:             []corev1.VolumeMount{{Name: "shared", MountPath: sharedDir}},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
	}
}

// create creates the pod, and watches it until ctx ends.
func (p *probePod) create(ctx context.Context, spec corev1.PodSpec) error {
	spec.NodeName = p.Node
	spec.Volumes = []corev1.Volume{
		{Name: "shared", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
	}
	if spec.TerminationGracePeriodSeconds == nil {
		spec.TerminationGracePeriodSeconds = new(shortGrace)
	}
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list { // with the default reservation, the probes would not fit on a small client
			list[i].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("32Mi")}
		}
	}
	pod, err := p.pods().Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: p.name}, Spec: spec},
		metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("create the pod: %w", err)
	}
	p.Pod = pod
	quiet := logr.NewContext(ctx, logr.Discard()) // the watcher would log the end of ctx as an error
	w, err := watchtools.NewRetryWatcherWithContext(quiet, pod.ResourceVersion, &cache.ListWatch{
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.FieldSelector = fields.OneTermEqualSelector("metadata.name", p.name).String()
			o.TimeoutSeconds = new(int64(25)) // less than the timeout of the client
			return p.pods().Watch(ctx, o)
		},
	})
	if err != nil {
		return fmt.Errorf("watch the pod: %w", err)
	}
	p.changes = w.ResultChan()
	return nil
}

// removeIfSlow deletes a pod with a long grace period, and waits for that. If Kubernetes finds such a pod in a deleted
// namespace, it looks at the namespace again only after half of the period.
func (p *probePod) removeIfSlow(ctx context.Context) {
	if p.Pod == nil || p.gone || *p.Spec.TerminationGracePeriodSeconds <= shortGrace {
		return
	}
	// The last error is "not found". After another one, the pod goes with its namespace.
	_ = wait.PollUntilContextTimeout(ctx, 200*time.Millisecond, promptDeletion, true, func(ctx context.Context) (bool, error) {
		return false, p.pods().Delete(ctx, p.name, *metav1.NewDeleteOptions(shortGrace))
	})
}

func (p *probePod) pods() typedcorev1.PodInterface { return p.API.Pods(p.In) }

// start creates the pod, and then calls [probePod.await].
func (p *probePod) start(ctx context.Context, spec corev1.PodSpec, want string, done func() bool) error {
	if err := p.create(ctx, spec); err != nil {
		return err
	}
	return p.await(ctx, want, done)
}

// await goes through the versions of the pod until done returns true. It fails early if the pod has ended. want names
// the expected state.
func (p *probePod) await(ctx context.Context, want string, done func() bool) error {
	for !done() {
		if p.gone || p.ended() && p.DeletionTimestamp == nil {
			return fmt.Errorf("want %s, but the pod has ended", want)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("want %s, but the time is up", want)
		case e := <-p.changes:
			if pod, ok := e.Object.(*corev1.Pod); ok {
				p.Pod, p.gone = pod, e.Type == watch.Deleted
			} else if ctx.Err() == nil {
				return fmt.Errorf("want %s, but the API server has ended the watch: %v", want, e.Object)
			}
		}
	}
	return nil
}

func (p *probePod) ended() bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

func statuses(p *corev1.Pod) []corev1.ContainerStatus {
	s := &p.Status
	return slices.Concat(s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses)
}

// status returns the status of a container, or the zero value if there is none.
func (p *probePod) status(name string) corev1.ContainerStatus {
	for _, s := range statuses(p.Pod) {
		if s.Name == name {
			return s
		}
	}
	return corev1.ContainerStatus{}
}

// running returns a condition for [probePod.await]: the container runs.
func (p *probePod) running(name string) func() bool {
	return func() bool { return p.status(name).State.Running != nil }
}

// waiting returns a condition for [probePod.await]: the container waits for one of these reasons.
func (p *probePod) waiting(name string, reasons ...string) func() bool {
	return func() bool {
		w := p.status(name).State.Waiting
		return w != nil && slices.Contains(reasons, w.Reason)
	}
}

// exec returns the output of kubectl exec, with stderr.
func (p *probePod) exec(ctx context.Context, container, stdin, script string) (string, error) {
	cmd := p.Kubectl(ctx, "exec", "-i", p.name, "-c", container, "--", "sh", "-c", script)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return string(out), err
}
