package pods

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nfsPod returns a pod with an nfs volume, and its job with one allocation.
func (r *fixture) nfsPod(status string) (*corev1.Pod, allocs.Entry) {
	node := r.pods.nodes["n"].(testNode)
	node.profile.HostAccess.NFSServers, node.profile.HostAccess.NFSPaths = []string{"server"}, []string{"server:/data"}
	node.profile.Agent = agentapi.MountsProtocol
	r.pods.nodes["n"] = node
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
			NFS: &corev1.NFSVolumeSource{Server: "server", Path: "/data"},
		}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	})
	r.waitForObjects(pod)
	result, _, err := r.starter.translate(ctx, r.unregistered(pod))
	r.must(0, err)
	e := entry(status, nil)
	e.Job.Admission, e.Job.Layout = result.Job.Meta[admission.Meta], translate.JobLayout(result.Job.Meta)
	return pod, e
}

func TestMountsPrecedeFiles(t *testing.T) {
	r := newFixture(t)
	pod, e := r.nfsPod(api.AllocClientStatusPending)
	requests := func() string {
		r.sent = nil
		r.mustSync(pod, e)
		var names []string
		for _, request := range r.sent {
			names = append(names, strings.Replace(strings.Fields(request)[0], "a1", "files", 1))
		}
		return strings.Join(names, " ")
	}
	r.agentError = errors.New("no answer")
	if got := requests(); got != "mount" {
		t.Errorf("while the mount fails, the agent gets %q", got)
	}
	r.agentError = nil
	for _, want := range []string{"mount files", ""} {
		if got := requests(); got != want {
			t.Errorf("the agent gets %q, want %q", got, want)
		}
	}
	r.Controller.sent.Forget(pod.UID) // as when the agent connects
	if got := requests(); got != "mount files" {
		t.Errorf("a new agent gets %q", got)
	}
}

func TestPodStaysUntilUnmounted(t *testing.T) {
	r := newFixture(t)
	pod, e := r.nfsPod(api.AllocClientStatusComplete)
	gone := func() bool {
		r.must(0, r.ender.removePod(ctx, r.newPass(pod, e, true), pod.Status))
		_, err := r.kube.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	}
	if gone() {
		t.Fatal("the pod is removed before the agent has answered")
	}
	if got := <-r.unmountRequests; got != pod.UID {
		t.Errorf("the agent is asked for pod %q", got)
	}
	r.waitUntil("the pod is removed", gone)
}
