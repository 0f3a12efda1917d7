package prove

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/podprobe"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// pod is a pod of a probe, on the probe's client.
type pod struct {
	t *trial
	// Pod is the last version that [pod.await] has seen.
	*corev1.Pod
}

func (t *trial) pods() typedcorev1.PodInterface { return t.kube.CoreV1().Pods(metav1.NamespaceDefault) }

// runPod creates a pod, and waits until it is ready and Nomad's servers know that. Nomad would declare a pending
// allocation lost when its client restarts.
func (t *trial) runPod(ctx context.Context, name string, spec corev1.PodSpec) (*pod, error) {
	spec.NodeName, spec.TerminationGracePeriodSeconds = devcluster.VirtualNode, new(int64(20))
	created, err := t.pods().Create(ctx, &corev1.Pod{Spec: spec, ObjectMeta: metav1.ObjectMeta{
		Name: name, Labels: map[string]string{"name": name}, Annotations: map[string]string{
			translate.AnnotationConstraints: fmt.Sprintf(`[{attribute: "${node.unique.name}", value: %s}]`, t.machine.Name),
		},
	}}, metav1.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("create the pod: %w", err)
	}
	t.undo = append(t.undo, func(ctx context.Context) {
		_ = t.pods().Delete(ctx, name, metav1.DeleteOptions{}) // otherwise, it ends with the cluster
	})
	p := &pod{t, created}
	if err := p.awaitRun(ctx, 0); err != nil {
		return nil, err
	}
	j := &job{trial: t, alloc: p.allocation()}
	runs := func() bool { return j.alloc.ClientStatus == api.AllocClientStatusRunning }
	return p, j.await(ctx, "a running allocation", runs)
}

func (p *pod) allocation() *api.Allocation { return &api.Allocation{ID: translate.AllocID(&p.Status)} }

// await reads the pod until check succeeds. It fails early if the pod must end.
func (p *pod) await(ctx context.Context, check func() error) error {
	return await(ctx, func() error {
		now, err := p.t.pods().Get(ctx, p.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return hopeless{fmt.Errorf("want the pod %s to stay, but it is gone", p.Name)}
		} else if err != nil {
			return err
		}
		p.Pod = now
		if err = check(); err == nil {
			return nil
		}
		_, ends := errors.AsType[hopeless](err)
		err = fmt.Errorf("%v%s", err, podprobe.Describe(ctx, p.t.kube.CoreV1(), now))
		if ends || now.Status.Phase == corev1.PodFailed || now.DeletionTimestamp != nil {
			return hopeless{err}
		}
		return err
	})
}

// awaitRun waits until the pod is ready, with exactly this restart count.
func (p *pod) awaitRun(ctx context.Context, restarts int32) error {
	return p.await(ctx, func() error {
		err := fmt.Errorf("want a ready container with the restart count %d", restarts)
		for _, s := range p.Status.ContainerStatuses {
			if s.RestartCount > restarts {
				return hopeless{err}
			} else if s.RestartCount == restarts && s.Ready && p.DeletionTimestamp == nil {
				return nil
			}
		}
		return err
	})
}

func (p *pod) awaitGone(ctx context.Context) error {
	return await(ctx, func() error {
		now, err := p.t.pods().Get(ctx, p.Name, metav1.GetOptions{})
		if err == nil {
			return fmt.Errorf("want the deletion of the pod %s%s", p.Name, podprobe.Describe(ctx, p.t.kube.CoreV1(), now))
		} else if apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
}

// awaitLog waits for a text in the log of the current run. That needs a connection to the agent.
func (p *pod) awaitLog(ctx context.Context, want string) error {
	return p.await(ctx, func() error {
		log, err := p.t.pods().GetLogs(p.Name, &corev1.PodLogOptions{}).DoRaw(ctx)
		if err == nil && strings.Contains(string(log), want) {
			return nil
		}
		return fmt.Errorf("want %q in the log, got %q and the error %v", want, log[max(0, len(log)-200):], err)
	})
}

func smallContainer(name, image string) corev1.Container {
	return corev1.Container{Name: name, Image: image, Resources: corev1.ResourceRequirements{
		Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("128Mi")},
	}}
}

// serverUp is in the log of a server.
const serverUp = "the server is up"

// runServer starts a pod with an init container. It serves the names of the containers that have started.
func (t *trial) runServer(ctx context.Context, name string) (*pod, error) {
	with := func(name, script string) []corev1.Container {
		c := smallContainer(name, image)
		c.Command = []string{"sh", "-c", "echo " + name + " >>/www/index.html; " + script}
		c.VolumeMounts = []corev1.VolumeMount{{Name: "www", MountPath: "/www"}}
		return []corev1.Container{c}
	}
	p, err := t.runPod(ctx, name, corev1.PodSpec{
		InitContainers: with("init", ""),
		Containers:     with(mainTask, "httpd -h /www && echo "+serverUp+"; "+idle),
		Volumes: []corev1.Volume{
			{Name: "www", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		},
	})
	if err != nil {
		return nil, err
	}
	return p, p.awaitServer(ctx, 0)
}

// direct ignores the proxy of the environment.
var direct = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// awaitServer waits until a server answers at the pod's address, after some restarts of all its containers.
func (p *pod) awaitServer(ctx context.Context, restarts int32) error {
	if err := p.awaitRun(ctx, restarts); err != nil {
		return err
	}
	want := strings.Repeat("init\n"+mainTask+"\n", int(restarts)+1)
	return p.await(ctx, func() error {
		answer, err := direct.Get("http://" + net.JoinHostPort(p.Status.PodIP, "80"))
		if err != nil {
			return fmt.Errorf("want an answer of the pod: %w", err)
		}
		defer answer.Body.Close()
		got, err := io.ReadAll(io.LimitReader(answer.Body, 1024))
		if err == nil && string(got) != want {
			return hopeless{fmt.Errorf("want the starts %q, got %q", want, got)}
		}
		return err
	})
}
