package pods

import (
	"fmt"
	"sort"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A container gets its image and its environment from the agent; see package inputs. The controller sends them
// with the pod's files, and keeps them up to date while the container waits for a start.

// admitObjects is [projection.Objects.Admit].
func (dv *deliverer) admitObjects(pod *corev1.Pod) error { return dv.objects.Admit(dv.runCtx, pod) }

// watch reports whether the objects that a pod refers to are read. Each change of them requeues the pod.
func (dv *deliverer) watch(pod *corev1.Pod) bool { return dv.objects.Watch(dv.runCtx, pod) }

// inputs collects the data that [translate.Job] needs besides the pod. ready is false until the pod's ConfigMaps,
// Secrets and claims have been read.
func (dv *deliverer) inputs(p *pass.Pass) (in translate.Inputs, ready bool, err error) {
	if !dv.watch(p.Pod) {
		return in, false, nil
	}
	in = translate.Inputs{Cluster: dv.cluster, Node: p.Profile, Layout: p.Layout(), Allocatable: p.Allocatable()}
	in.NewImages, in.TrustBundles, in.Size = p.FollowsImages(), dv.objects.TrustBundles(p.Pod), p.Resize.Allocated
	in.ConfigMaps, in.BinaryKeys, in.Secrets = dv.objects.Keys(p.Pod.UID)
	if in.Claims = dv.objects.Claims(p.Pod); len(in.Claims) > 0 {
		dv.queue.waitForClients(p.Pod.UID) // call this before HostVolume, so that no client change is missed
	}
	for name, claim := range in.Claims {
		if claim.Volume == nil {
			continue
		}
		if volume, ok := translate.HostVolumeName(claim.Volume); ok {
			claim.Paths = dv.pods.nodes[p.Pod.Spec.NodeName].HostVolume(volume)
			in.Claims[name] = claim
		}
	}
	in.Services, err = dv.visibleServices(p.Pod)
	return in, true, err
}

// visibleServices returns the Services for which the pod gets environment variables, sorted by name. These are
// default/kubernetes and the Services in the pod's namespace. enableServiceLinks can turn off the latter
// (pkg/kubelet/kubelet_pods.go, getServiceEnvVarMap).
func (dv *deliverer) visibleServices(pod *corev1.Pod) ([]corev1.Service, error) {
	list, err := dv.services.Services(metav1.NamespaceAll).List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list Services: %w", err)
	}
	links := pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks
	var out []corev1.Service
	for _, s := range list {
		if s.Spec.ClusterIP == "" || s.Spec.ClusterIP == corev1.ClusterIPNone {
			continue
		}
		apiServer := s.Namespace == metav1.NamespaceDefault && s.Name == "kubernetes"
		if apiServer || links && s.Namespace == pod.Namespace {
			out = append(out, *s)
		}
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Name < out[j].Name })
	return out, nil
}
