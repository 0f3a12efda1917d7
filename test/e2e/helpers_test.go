package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/remotecommand"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const image = "busybox:1.36"

// namespace creates a namespace, and deletes it at the end of the test.
func namespace(t *testing.T, k kubernetes.Interface) string {
	t.Helper()
	return namespaceFrom(t, k, "e2e-")
}

// namespaceFrom is [namespace] with the beginning of the name. Five characters follow.
func namespaceFrom(t *testing.T, k kubernetes.Interface, prefix string) string {
	t.Helper()
	ns, err := k.CoreV1().Namespaces().Create(t.Context(),
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: prefix}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// The API server rejects pods until the namespace has its default service account.
	eventually(t, 20*time.Second, "the namespace has a default service account", func() error {
		_, err := k.CoreV1().ServiceAccounts(ns.Name).Get(t.Context(), "default", metav1.GetOptions{})
		return err
	})
	t.Cleanup(func() {
		testbed.KeepEvidence(t)
		ctx, now := context.Background(), metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}
		_ = k.CoreV1().Pods(ns.Name).DeleteCollection(ctx, now, metav1.ListOptions{})
		_ = k.CoreV1().Namespaces().Delete(ctx, ns.Name, metav1.DeleteOptions{})
	})
	return ns.Name
}

// nomadEnv returns an environment in which the nomad command connects to the shared cluster.
func nomadEnv(t *testing.T) []string {
	t.Helper()
	token, err := os.ReadFile(cluster.ManagementTokenFile())
	if err != nil {
		t.Fatal(err)
	}
	return append(os.Environ(), "NOMAD_ADDR="+cluster.NomadAddress(), "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
}

type option func(*corev1.Pod)

// pod returns a pod for a virtual node. Its only container has the name c and runs a shell script.
func pod(name, script string, opts ...option) *corev1.Pod {
	grace, mount := int64(2), false
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PodSpec{
			NodeSelector: map[string]string{"type": "virtual-kubelet"},
			Tolerations: []corev1.Toleration{
				{Key: "nomad-kubelet.io/provider", Operator: corev1.TolerationOpExists},
			},
			TerminationGracePeriodSeconds: &grace,
			AutomountServiceAccountToken:  &mount,
			RestartPolicy:                 corev1.RestartPolicyNever,
			Containers:                    []corev1.Container{container("c", script)},
		},
	}
	for _, o := range opts {
		o(p)
	}
	return p
}

func container(name, script string) corev1.Container {
	return corev1.Container{Name: name, Image: image, Command: []string{"sh", "-c", script}}
}

func restart(policy corev1.RestartPolicy) option {
	return func(p *corev1.Pod) { p.Spec.RestartPolicy = policy }
}

// unhurried gives a pod that ends by itself a grace period that no busy machine uses up.
func unhurried(p *corev1.Pod) { p.Spec.TerminationGracePeriodSeconds = new(int64(300)) }

// mock selects Nomad's mock driver, which only simulates containers.
func mock(p *corev1.Pod) {
	class := "nomad-mock"
	p.Spec.RuntimeClassName = &class
	for i := range p.Spec.Containers {
		p.Spec.Containers[i].Command = nil
	}
}

// emptyDir returns an emptyDir volume.
func emptyDir(name string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
}

func create(t *testing.T, k kubernetes.Interface, ns string, p *corev1.Pod) *corev1.Pod {
	t.Helper()
	out, err := k.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// await watches the pod until check returns true, and returns the pod. After limit, the test fails with the pod's last
// status.
func await(t *testing.T, k kubernetes.Interface, p *corev1.Pod, limit time.Duration, what string,
	check func(*corev1.Pod) bool) *corev1.Pod {
	t.Helper()
	limit = patient(limit)
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	selectPod := func(o *metav1.ListOptions) {
		o.FieldSelector = fields.OneTermEqualSelector("metadata.name", p.Name).String()
	}
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			selectPod(&o)
			return k.CoreV1().Pods(p.Namespace).List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			selectPod(&o)
			return k.CoreV1().Pods(p.Namespace).Watch(ctx, o)
		},
	}
	last := p
	_, err := watchtools.UntilWithSync(ctx, lw, &corev1.Pod{}, nil, func(e watch.Event) (bool, error) {
		now, ok := e.Object.(*corev1.Pod)
		if !ok || now.UID != p.UID {
			return false, nil
		}
		if e.Type == watch.Deleted {
			return false, errors.New("the pod was deleted")
		}
		last = now
		return check(now), nil
	})
	if err != nil {
		log, _ := k.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{TailLines: new(int64(30))}).
			Timeout(10 * time.Second).DoRaw(t.Context()) // the pod may have no log
		t.Fatalf("pod %s/%s: not %s within %s: %v\n%s\nlog: %s", p.Namespace, p.Name, what, limit, err, describe(last), log)
	}
	return last
}

func describe(p *corev1.Pod) string {
	var b strings.Builder
	fmt.Fprintf(&b, "phase %s, reason %s: %s\n", p.Status.Phase, p.Status.Reason, p.Status.Message)
	for _, c := range p.Status.Conditions {
		fmt.Fprintf(&b, "  condition %s=%s %s %s\n", c.Type, c.Status, c.Reason, c.Message)
	}
	for _, s := range containerStatuses(p) {
		fmt.Fprintf(&b, "  container %s: restarts %d state %s last %s\n",
			s.Name, s.RestartCount, s.State.String(), s.LastTerminationState.String())
	}
	return b.String()
}

func ready(p *corev1.Pod) bool {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

func phase(want corev1.PodPhase) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return p.Status.Phase == want }
}

// containerStatuses returns the statuses of the init containers and containers.
func containerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

// status returns the status of a container, or the zero value if there is none.
func status(p *corev1.Pod, name string) corev1.ContainerStatus {
	for _, s := range containerStatuses(p) {
		if s.Name == name {
			return s
		}
	}
	return corev1.ContainerStatus{}
}

// restarted returns a check that container c has restarted at least n times.
func restarted(n int32) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return status(p, "c").RestartCount >= n }
}

// running returns a check that a container runs.
func running(name string) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return status(p, name).State.Running != nil }
}

func remove(t *testing.T, k kubernetes.Interface, p *corev1.Pod, grace *int64) {
	t.Helper()
	err := k.CoreV1().Pods(p.Namespace).Delete(t.Context(), p.Name, metav1.DeleteOptions{GracePeriodSeconds: grace})
	if err != nil && !apierrors.IsNotFound(err) {
		t.Fatal(err)
	}
}

func awaitGone(t *testing.T, k kubernetes.Interface, p *corev1.Pod, limit time.Duration) {
	t.Helper()
	eventually(t, limit, "the pod is deleted", func() error {
		got, err := k.CoreV1().Pods(p.Namespace).Get(t.Context(), p.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && got.UID != p.UID {
			return nil
		}
		return fmt.Errorf("the pod still exists (error: %v)", err)
	})
}

// awaitNoJob waits until Nomad has deleted the job and its Variables.
func awaitNoJob(t *testing.T, n *api.Client, id string, limit time.Duration) {
	t.Helper()
	eventually(t, limit, "Nomad has deleted the job", func() error {
		if j, _, err := n.Jobs().Info(id, nil); err == nil {
			return fmt.Errorf("job %s is %s", id, *j.Status)
		}
		vars, _, err := n.Variables().PrefixList("nomad/jobs/"+id, nil)
		if err != nil || len(vars) > 0 {
			return fmt.Errorf("%d Variables left: %v", len(vars), err)
		}
		return nil
	})
}

func logs(t *testing.T, k kubernetes.Interface, p *corev1.Pod, opts *corev1.PodLogOptions) string {
	t.Helper()
	data, err := k.CoreV1().Pods(p.Namespace).GetLogs(p.Name, opts).DoRaw(t.Context())
	if err != nil {
		t.Fatalf("reading the log of %s: %v", p.Name, err)
	}
	return string(data)
}

// awaitLog waits until the log of container c is want. A container runs before it has written anything.
func awaitLog(t *testing.T, p *corev1.Pod, want string) {
	t.Helper()
	eventually(t, 20*time.Second, "the log of "+p.Name+" is complete", func() error {
		if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "c"}); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// execIn runs a command in a container, and returns its output and exit code.
func execIn(t *testing.T, p *corev1.Pod, ctr string, stdin io.Reader, command ...string) (
	stdout, stderr string, code int) {
	t.Helper()
	req := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(p.Namespace).Name(p.Name).SubResource("exec").
		VersionedParams(&corev1.PodExecOptions{
			Container: ctr, Command: command, Stdin: stdin != nil, Stdout: true, Stderr: true,
		}, scheme.ParameterCodec)
	ex, err := remotecommand.NewSPDYExecutor(restCfg, "POST", req.URL())
	if err != nil {
		t.Fatal(err)
	}
	// In a VM, the command waits for earlier requests. TestVirtualMachineVolumes blocks those for 40 seconds.
	ctx, cancel := context.WithTimeout(t.Context(), patient(time.Minute))
	defer cancel()
	var out, errOut bytes.Buffer
	err = ex.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: stdin, Stdout: &out, Stderr: &errOut})
	var exit interface{ ExitStatus() int }
	switch {
	case errors.As(err, &exit):
		code = exit.ExitStatus()
	case err != nil:
		t.Fatalf("exec %v in %s: %v", command, p.Name, err)
	}
	return out.String(), errOut.String(), code
}

// awaitEvent waits for an event of the pod, and returns its message.
func awaitEvent(t *testing.T, k kubernetes.Interface, p *corev1.Pod, reason string) string {
	t.Helper()
	return awaitEventWith(t, k, p, reason, "")
}

// awaitEventWith is [awaitEvent] for an event whose message contains a text.
func awaitEventWith(t *testing.T, k kubernetes.Interface, p *corev1.Pod, reason, text string) string {
	t.Helper()
	var msg string
	eventually(t, 20*time.Second, fmt.Sprintf("pod %s has an event %s %q", p.Name, reason, text), func() (err error) {
		msg, err = findEvent(t, k, p, reason, text)
		return err
	})
	return msg
}

// findEvent returns the message of an event of the pod, if the message contains text. The error shows all events of the
// pod.
func findEvent(t *testing.T, k kubernetes.Interface, p *corev1.Pod, reason, text string) (string, error) {
	t.Helper()
	list, err := k.CoreV1().Events(p.Namespace).List(t.Context(),
		metav1.ListOptions{FieldSelector: "involvedObject.uid=" + string(p.UID)})
	if err != nil {
		return "", err
	}
	var seen []string
	for _, e := range list.Items {
		if e.Reason == reason && strings.Contains(e.Message, text) {
			return e.Message, nil
		}
		seen = append(seen, e.Reason+": "+e.Message)
	}
	return "", fmt.Errorf("got events %q", seen)
}

// toJSON shows the values behind pointers, which fmt does not.
func toJSON(t *testing.T, v any) string {
	t.Helper()
	data, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// touch changes an annotation, so that nomad-kubelet reconciles the pod.
func touch(t *testing.T, p *corev1.Pod) {
	t.Helper()
	patch := fmt.Sprintf(`{"metadata":{"annotations":{"touched":%q}}}`, time.Now().String())
	_, err := kube.CoreV1().Pods(p.Namespace).
		Patch(t.Context(), p.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// runNomadKubelet runs nomad-kubelet without KUBECONFIG and other settings in the environment of the user.
func runNomadKubelet(t *testing.T, args ...string) (output string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patient(30*time.Second))
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(binDir(), "nomad-kubelet"), args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME")}
	out, err := cmd.CombinedOutput()
	return string(out), err
}
