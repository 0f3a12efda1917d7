package hostvolumes

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func claimOf(modes ...corev1.PersistentVolumeAccessMode) *corev1.PersistentVolumeClaim {
	c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "ns"}}
	c.Spec.AccessModes = modes
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	return c
}

func optionsFor(name, node string, parameters map[string]string,
	modes ...corev1.PersistentVolumeAccessMode) controller.ProvisionOptions {
	policy := corev1.PersistentVolumeReclaimDelete
	return controller.ProvisionOptions{
		PVName: name, SelectedNodeName: node, PVC: claimOf(modes...),
		StorageClass: &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "class"}, Parameters: parameters,
			ReclaimPolicy: &policy},
	}
}

// clients implements [Agents]. It has the volumes of each client, and fails for unknown clients.
type clients map[string][]string

func (c clients) MakeVolume(_ context.Context, client, name string) error {
	if _, ok := c[client]; !ok {
		return errors.New("unreachable")
	}
	c[client] = append(c[client], name)
	return nil
}

func (c clients) DeleteVolume(_ context.Context, client, name string) error {
	c[client] = slices.DeleteFunc(c[client], func(n string) bool { return n == name })
	return nil
}

// A volume is created on the client with the fewest volumes, but all volumes of a pod are on the same client.
func TestPlaces(t *testing.T) {
	const rwo = corev1.ReadWriteOnce
	agents := clients{"1": nil, "2": nil}
	claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	kube := fake.NewClientset(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "ns"},
		Spec: corev1.PodSpec{Volumes: []corev1.Volume{
			{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}},
			{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}},
		}},
	})
	list := []Client{{ID: "0", Name: "drained"}, {ID: "1", Name: "b", Ready: true}, {ID: "2", Name: "a", Ready: true}}
	list[1].CPUModel, list[1].VMDefinition = "Nehalem", vmdefinition.Latest
	all := func() []Client { return slices.Clone(list) }
	p := &provisioner{Options{Kube: kube, Agents: agents, Log: hclog.NewNullLogger(), Nodes: []Node{
		{Name: "a", Clients: all}, {Name: "b", Clients: all}, {Name: "empty", Clients: func() []Client { return nil }},
	}}}
	var last *corev1.PersistentVolume
	for i, step := range []struct{ claim, client string }{
		{"x", "2"}, {"y", "1"}, {"z", "2"}, {"data", "1"}, {"u", "2"}, {"v", "1"}, {"db-scratch", "1"},
	} {
		o := optionsFor("pvc-"+step.claim, "a", nil, rwo)
		o.PVC.Name = step.claim
		pv, state, err := p.Provision(t.Context(), o)
		if err != nil || state != controller.ProvisioningFinished {
			t.Fatalf("%s: %s, %v", step.claim, state, err)
		}
		if got := pv.Spec.CSI.VolumeAttributes[translate.AttributeClient]; got != step.client ||
			!slices.Contains(agents[got], pv.Name) {
			t.Errorf("step %d: volume %s is on client %s, want %s", i, pv.Name, got, step.client)
		}
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "ns", Name: step.claim}
		if last, err = kube.CoreV1().PersistentVolumes().Create(t.Context(), pv, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	hosts := last.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values
	if strings.Join(hosts, " ") != "a b" ||
		last.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete ||
		last.Spec.Capacity.Storage().String() != "1Gi" {
		t.Errorf("%+v", last.Spec)
	}
	if got := last.Spec.CSI.VolumeAttributes[vmdefinition.Attribute]; got != strconv.Itoa(vmdefinition.Latest) {
		t.Errorf("a new volume has the machine definition %q, want the latest", got)
	}
	if got := last.Spec.CSI.VolumeAttributes[vmdefinition.CPUAttribute]; got != "Nehalem" {
		t.Errorf("a new volume has the CPU model %q, want that of its client", got)
	}
	if err := p.Delete(t.Context(), last); err != nil || slices.Contains(agents["1"], last.Name) {
		t.Errorf("after the deletion: %v, %v", agents, err)
	}
	last.Spec.CSI.VolumeAttributes = nil
	if err := p.Delete(t.Context(), last); !errors.As(err, new(*controller.IgnoredError)) {
		t.Errorf("a host volume of Nomad's: %v", err)
	}

	alone := optionsFor("v", "empty", nil, rwo)
	alone.PVC.Name = "alone"
	if _, _, err := p.Provision(t.Context(), alone); err == nil ||
		!strings.Contains(err.Error(), "no Nomad client of virtual node empty") {
		t.Errorf("no client: %v", err)
	}
	delete(agents, "1")
	delete(agents, "2")
	if _, _, err := p.Provision(t.Context(), optionsFor("v", "a", nil, rwo)); err == nil ||
		!strings.Contains(err.Error(), "unreachable") {
		t.Errorf("no agent: %v", err)
	}
}

func TestNodeOf(t *testing.T) {
	two := &provisioner{Options{Nodes: []Node{{Name: "a"}, {Name: "b"}}}}
	one := &provisioner{Options{Nodes: two.Nodes[:1]}}
	const rwo, rox, rwx = corev1.ReadWriteOnce, corev1.ReadOnlyMany, corev1.ReadWriteMany
	selecting := optionsFor("v", "", nil, rwo)
	selecting.PVC.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"a": "b"}}
	mounted := optionsFor("v", "", nil, rwo)
	mounted.StorageClass.MountOptions = []string{"noatime"}
	for _, tc := range []struct {
		p    *provisioner
		o    controller.ProvisionOptions
		want string // the node, or a part of the error
	}{
		{one, optionsFor("v", "", nil, rwo), "a"},
		{two, optionsFor("v", "b", nil, rwo, rox), "b"},
		{two, optionsFor("v", "", map[string]string{"virtualNode": "b"}, rwo), "b"},
		{two, optionsFor("v", "", nil, rwo), "several virtual nodes"},
		{two, optionsFor("v", "metal", nil, rwo), "allowedTopologies"},
		{two, optionsFor("v", "", map[string]string{"virtualNode": "x"}, rwo), "StorageClass class names node x"},
		{one, optionsFor("v", "", nil, rwx), "ReadWriteMany"},
		{one, optionsFor("v", "", map[string]string{"pluginID": "zfs"}, rwo), "unknown parameter pluginID"},
		{one, selecting, "selector"},
		{one, mounted, "mountOptions"},
	} {
		switch node, err := tc.p.nodeOf(tc.o); {
		case err != nil && !strings.Contains(err.Error(), tc.want):
			t.Errorf("%v, want %q", err, tc.want)
		case err == nil && node.Name != tc.want:
			t.Errorf("node %s, want %q", node.Name, tc.want)
		}
	}
}

// Claims for virtual nodes of another process are ignored. Claims for other nodes get an error.
func TestShouldProvision(t *testing.T) {
	virtual := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "theirs",
		Labels: map[string]string{labelProvidedBy: "nomad"}}}
	metal := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "metal"}}
	p := &provisioner{Options{Kube: fake.NewClientset(virtual, metal), Nodes: []Node{{Name: "ours"}}}}
	for node, want := range map[string]bool{"": true, "ours": true, "theirs": false, "metal": true, "nowhere": false} {
		c := claimOf(corev1.ReadWriteOnce)
		c.Annotations = map[string]string{annSelectedNode: node}
		if got := p.ShouldProvision(t.Context(), c); got != want {
			t.Errorf("%q: %v", node, got)
		}
	}
}
