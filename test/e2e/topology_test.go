package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// The virtual node makes kube-controller-manager remove the topology hints of a Service that has nothing to do with
// Nomad. doctor names the Service, and its remedy brings the hints back.
//
//test:lane e2e-clusters
func TestTopologyHints(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t, func(*devcluster.Options) {})
	ctx, ns := t.Context(), namespace(t, h.kube)
	must(t, h.Stop(ctx, devcluster.NomadKubelet))
	must(t, h.kube.CoreV1().Nodes().Delete(ctx, devcluster.VirtualNode, metav1.DeleteOptions{}))
	web := map[string]string{"app": "web"}
	for i, zone := range []string{"a", "b"} {
		h.addZone(t, ns, zone, fmt.Sprint("192.0.2.", i+1), web)
	}
	for name, mode := range map[string]string{"hinted": "Auto", "plain": "Disabled"} {
		_, err := h.kube.CoreV1().Services(ns).Create(ctx, &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{corev1.AnnotationTopologyMode: mode}},
			Spec:       corev1.ServiceSpec{Selector: web, Ports: []corev1.ServicePort{{Port: 80}}},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	awaitHints := func(want int) {
		t.Helper()
		eventually(t, 30*time.Second, fmt.Sprintf("%d of 2 endpoints have hints", want), func() error {
			list, err := h.kube.DiscoveryV1().EndpointSlices(ns).List(ctx,
				metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=hinted"})
			must(t, err)
			ready, hints := 0, 0
			for _, slice := range list.Items {
				for _, e := range slice.Endpoints {
					if *e.Conditions.Ready {
						ready++
					}
					if e.Hints != nil {
						hints++
					}
				}
			}
			if ready != 2 || hints != want {
				return fmt.Errorf("%d endpoints are ready, and %d have hints", ready, hints)
			}
			return nil
		})
	}
	doctor := func() string {
		// The configuration has the service account's kubeconfig. Other checks fail, because there is no Docker.
		out, _ := exec.Command(filepath.Join(binDir(), "nomad-kubelet"), "doctor", "--config", h.ConfigFile()).Output()
		return string(out)
	}
	awaitHints(2)
	h.start(t, devcluster.NomadKubelet)
	awaitHints(0)
	if out := doctor(); !strings.Contains(out, ns+"/hinted") || strings.Contains(out, ns+"/plain") ||
		!strings.Contains(out, "trafficDistribution: PreferClose") {
		t.Errorf("doctor must name only the Service hinted, with the remedy:\n%s", out)
	}
	_, err := h.kube.CoreV1().Services(ns).Patch(ctx, "hinted", types.MergePatchType, []byte(`{"metadata": {"annotations":
		{"service.kubernetes.io/topology-mode": null}}, "spec": {"trafficDistribution": "PreferClose"}}`),
		metav1.PatchOptions{})
	must(t, err)
	awaitHints(2)
	if out := doctor(); !strings.Contains(out, "no Service loses them") {
		t.Errorf("doctor still warns after the remedy:\n%s", out)
	}
}

// addZone creates a ready Node in a zone, with one ready pod. Both are only objects.
func (h *testCluster) addZone(t *testing.T, ns, zone, podIP string, labels map[string]string) {
	ctx := t.Context()
	_, err := h.kube.CoreV1().Nodes().Create(ctx, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: zone, Labels: map[string]string{corev1.LabelTopologyZone: zone}},
		Status: corev1.NodeStatus{
			Allocatable: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2")},
			Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	go func() { // without heartbeats, the Node would become unready on a slow machine
		for ; ctx.Err() == nil; time.Sleep(5 * time.Second) {
			_, _ = h.kube.CoreV1().Nodes().PatchStatus(ctx, zone, fmt.Appendf(nil, // the next one can succeed
				`{"status": {"conditions": [{"type": "Ready", "lastHeartbeatTime": %q}]}}`, time.Now().Format(time.RFC3339)))
		}
	}()
	p := create(t, h.kube, ns, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: zone, Labels: labels},
		Spec:       corev1.PodSpec{NodeName: zone, Containers: []corev1.Container{{Name: "c", Image: image}}},
	})
	p.Status = corev1.PodStatus{Phase: corev1.PodRunning, PodIP: podIP,
		Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	_, err = h.kube.CoreV1().Pods(ns).UpdateStatus(ctx, p, metav1.UpdateOptions{})
	must(t, err)
}
