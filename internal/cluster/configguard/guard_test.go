package configguard

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// scene has one Node. Nomad has the job of [webPod] in the namespace "kubernetes".
type scene struct {
	*testing.T
	kube  *fake.Clientset
	nomad *httptest.Server
}

const podUID = "11111111-2222-3333-4444-555555555555"

func newScene(t *testing.T) scene {
	nomad := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"/v1/nodes": []api.NodeListStub{{ID: "client", NodePool: "default", Datacenter: "dc1"}},
			"/v1/allocations": []api.AllocationListStub{
				{ID: "alloc", NodeID: "client", Namespace: "kubernetes", JobID: translate.JobID("ours", podUID)},
			},
		}[r.URL.Path])
	}))
	t.Cleanup(nomad.Close)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "nomad-vnode-1", Labels: map[string]string{
		translate.Domain + "/provided-by": "nomad", translate.Domain + "/network": "bridge", nodelabels.Sandbox: "true",
		nodelabels.VirtualNode: "nomad", nodelabels.ClientID: "client",
	}}}
	return scene{t, fake.NewClientset(node), nomad}
}

func webPod() *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: podUID}}
	p.Spec.NodeName, p.Status.ContainerStatuses = "nomad-vnode-1", []corev1.ContainerStatus{{ContainerID: "nomad://alloc/c"}}
	return p
}

func (s scene) must(err error) {
	if s.Helper(); err != nil {
		s.Fatal(err)
	}
}

func (s scene) add(o runtime.Object) { s.must(s.kube.Tracker().Add(o)) }

// guard is that of a replica, with changed keys of the virtual node.
func (s scene) guard(cluster, keys string) Guard {
	vn := config.VirtualNode{Name: "nomad", Namespace: "kubernetes", NodePerClient: true}
	s.must(config.Decode([]byte("{"+keys+"}"), &vn))
	c := &config.Config{Cluster: cluster, VirtualNodes: []config.VirtualNode{vn}}
	c.Complete()
	return Guard{Kube: s.kube, Installed: c, Connect: func(config.Nomad) (*api.Client, error) {
		return api.NewClient(&api.Config{Address: s.nomad.URL})
	}}
}

func (s scene) lead(keys string) {
	g := s.guard("ours", keys)
	s.must(g.Apply(s.Context(), g.Installed))
}

func (s scene) wantConflict(want bool, cluster, keys string) {
	s.Helper()
	g := s.guard(cluster, keys)
	if v, err := g.Review(s.Context(), g.Installed); err != nil || len(v.Conflicts) > 0 != want {
		s.Errorf("%s {%s}: got the conflicts %v and the error %v, want a conflict: %t", cluster, keys, v.Conflicts, err, want)
	}
}

func TestChangedNamespaceIsHeldBack(t *testing.T) {
	s := newScene(t)
	s.add(webPod())
	s.wantConflict(true, "ours", "namespace: default")
	s.wantConflict(true, "ours", "name: gpu")
	s.lead("")
	s.wantConflict(true, "ours", "namespace: default")
}

// A replica does not start until Review succeeds. doctor calls both permissions optional.
func TestReviewWithoutOptionalPermissions(t *testing.T) {
	for _, resource := range []string{"daemonsets", "persistentvolumes"} {
		s := newScene(t)
		s.kube.PrependReactor("list", resource, func(a k8stesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewForbidden(a.GetResource().GroupResource(), "", errors.New("by the role"))
		})
		s.wantConflict(false, "ours", "")
	}
}

// An earlier release has led after a rollback, and the namespace was changed then.
func TestStaleRecordYieldsToRunningJobs(t *testing.T) {
	s := newScene(t)
	s.lead("namespace: former")
	s.add(webPod())
	s.wantConflict(false, "ours", "")
}

func TestPodWithoutJobHoldsNoNamespace(t *testing.T) {
	s, p := newScene(t), webPod()
	s.lead("")
	p.UID, p.Status = "new", corev1.PodStatus{Phase: corev1.PodPending}
	s.add(p)
	s.wantConflict(false, "ours", "namespace: second")
}

func TestUpgradeWithPastedVirtualNode(t *testing.T) {
	s := newScene(t)
	s.add(webPod())
	s.wantConflict(true, "ours", "name: gpu, namespace: default")
}

// With another ID, the cluster can no longer erase, move or import its local volumes.
func TestNewClusterIDNamesLocalClaims(t *testing.T) {
	s := newScene(t)
	s.lead("")
	pv := localpv.Note("data", "unused", nil)
	pv.Spec.CSI.VolumeAttributes = map[string]string{translate.AttributeClient: "client"}
	pv.Spec.ClaimRef, pv.Status.Phase = &corev1.ObjectReference{Namespace: "shop", Name: "data"}, corev1.VolumeBound
	pv.Spec.NodeAffinity = nil
	s.add(pv)
	s.wantConflict(true, "ours", "nodePool: other")
	s.wantConflict(true, "other", "")
}

func TestDaemonSetSelectsDerivedLabel(t *testing.T) {
	for keys, selector := range map[string]map[string]string{
		"network: host": {translate.Domain + "/network": "bridge"},
		"runtimes: {nomad-sandbox: {driver: docker}}": {nodelabels.Sandbox: "true"},
	} {
		s, p := newScene(t), webPod()
		s.lead("")
		set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "logs", UID: "set"}}
		set.Spec.Template.Spec.NodeSelector = selector
		p.OwnerReferences = []metav1.OwnerReference{{UID: set.UID, Controller: new(true)}}
		s.add(set)
		s.add(p)
		s.wantConflict(true, "ours", keys)
	}
}

// The DaemonSet's job goes on running on the client when no virtual node has its namespace.
func TestRenamedNodeLeavesNoDaemonSetJob(t *testing.T) {
	s, p := newScene(t), webPod()
	s.lead("")
	p.OwnerReferences = []metav1.OwnerReference{{UID: "set", Controller: new(true)}}
	s.add(&appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "logs", UID: "set"}})
	s.add(p)
	_, err := s.kube.CoreV1().Nodes().Patch(s.Context(), p.Spec.NodeName, "application/merge-patch+json",
		[]byte(`{"spec": {"unschedulable": true}}`), metav1.PatchOptions{})
	s.must(err)
	s.wantConflict(true, "ours", "namespace: other")
	s.wantConflict(true, "ours", "name: gpu, namespace: other")
}

// Another virtual node serves the client, but cannot see the Nomad namespace of the volume.
func TestRenamedNodeKeepsNomadCSIClaims(t *testing.T) {
	s := newScene(t)
	s.lead("")
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverNomad, VolumeHandle: "data"}
	pv.Spec.ClaimRef, pv.Status.Phase = &corev1.ObjectReference{Namespace: "shop", Name: "data"}, corev1.VolumeBound
	s.add(pv)
	s.wantConflict(true, "ours", "namespace: other")
	s.wantConflict(true, "ours", "name: gpu, namespace: other")
}

// A replica with the former configuration can lead during the rollout, which must not end the consent.
func TestConsentIsForOneValue(t *testing.T) {
	s := newScene(t)
	s.lead("")
	s.add(webPod())
	g := s.guard("ours", "namespace: second")
	v, err := g.Review(t.Context(), g.Installed)
	s.must(err)
	_, err = s.kube.CoordinationV1().Leases("kube-system").Patch(s.Context(), "nomad-kubelet-config", "application/merge-patch+json",
		[]byte(`{"metadata": {"annotations": {"`+allowPrefix+v.Conflicts[0].id()+`": "true"}}}`), metav1.PatchOptions{})
	s.must(err)
	s.lead("")
	s.wantConflict(false, "ours", "namespace: second")
	s.wantConflict(true, "ours", "namespace: default")
}
