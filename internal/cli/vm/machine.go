package vm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	labelVM = vmsnapshot.VMLabel
	// annotationMoved changes with each move of a claim.
	annotationMoved = translate.Domain + "/copied"

	vmClass = "nomad-vm"

	// The values of [translate.AnnotationVMOnStop].
	shutDown, suspend, onRequest = "shutdown", "suspend", "on-request"
)

// A machine is a VM: one replica of a StatefulSet, or a pod of no StatefulSet.
type machine struct {
	namespace, name, podName string
	// set is nil for a pod of its own.
	set *appsv1.StatefulSet
	// pod is nil while there is none.
	pod      *corev1.Pod
	template corev1.PodTemplateSpec
	// disks begins with the root disk, if that is in a claim.
	disks []disk
}

// A disk is a claim of a VM.
type disk struct {
	volume, claimName string
	// claim is nil if it does not exist.
	claim *corev1.PersistentVolumeClaim
	// own is false for a claim that the VM only names, and so may share with others.
	root, own, readOnly bool
}

// root returns the claim with the root disk, or nil.
func (m *machine) root() *corev1.PersistentVolumeClaim {
	if len(m.disks) > 0 && m.disks[0].root {
		return m.disks[0].claim
	}
	return nil
}

func (m *machine) container() *corev1.Container { return &m.template.Spec.Containers[0] }

// on reports whether the VM is meant to run.
func (m *machine) on() bool { return m.set == nil || ptr.Deref(m.set.Spec.Replicas, 1) > 0 }

// isVM goes by the pod, because a user may not read RuntimeClasses.
func isVM(t *corev1.PodTemplateSpec) bool {
	class := ptr.Deref(t.Spec.RuntimeClassName, "")
	if strings.HasPrefix(class, vmClass) && !strings.HasPrefix(class, vmpod.Class) {
		return true
	}
	for name := range t.Annotations {
		if class != "" && strings.HasPrefix(name, translate.Domain+"/vm-") {
			return true
		}
	}
	return false
}

// An inventory has the objects of a namespace, or of all.
type inventory struct {
	sets   []appsv1.StatefulSet
	pods   []corev1.Pod
	claims []corev1.PersistentVolumeClaim
}

func (s *session) inventory(ctx context.Context, namespace string) (all inventory, _ error) {
	var g errgroup.Group
	g.Go(func() error {
		list, err := s.kube.AppsV1().StatefulSets(namespace).List(ctx, metav1.ListOptions{})
		all.sets = ptr.Deref(list, appsv1.StatefulSetList{}).Items
		return err
	})
	g.Go(func() error {
		list, err := s.kube.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
		all.pods = ptr.Deref(list, corev1.PodList{}).Items
		return err
	})
	g.Go(func() error {
		list, err := s.kube.CoreV1().PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
		all.claims = ptr.Deref(list, corev1.PersistentVolumeClaimList{}).Items
		return err
	})
	err := g.Wait()
	return all, err
}

func (all inventory) claim(namespace, name string) *corev1.PersistentVolumeClaim {
	for i, c := range all.claims {
		if c.Namespace == namespace && c.Name == name {
			return &all.claims[i]
		}
	}
	return nil
}

// machines returns the VMs, sorted. Those of a StatefulSet with several replicas have the names of their pods.
func (all inventory) machines() (list []*machine) {
	byPod := map[string]*machine{}
	for i := range all.sets {
		set := &all.sets[i]
		first, count := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start, ptr.Deref(set.Spec.Replicas, 1)
		for n := int32(0); isVM(&set.Spec.Template) && n < min(max(count, 1), 10000); n++ {
			m := &machine{namespace: set.Namespace, name: set.Name, set: set, template: set.Spec.Template}
			if m.podName = set.Name + "-" + strconv.Itoa(int(first+n)); count > 1 {
				m.name = m.podName
			}
			list, byPod[m.namespace+"/"+m.podName] = append(list, m), m
		}
	}
	for i := range all.pods {
		pod := &all.pods[i]
		template := corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
		if m := byPod[pod.Namespace+"/"+pod.Name]; m != nil && metav1.IsControlledBy(pod, m.set) {
			m.pod = pod
		} else if isVM(&template) {
			list = append(list, &machine{namespace: pod.Namespace, name: pod.Name, podName: pod.Name, pod: pod, template: template})
		}
	}
	for _, m := range list {
		all.addDisks(m)
	}
	slices.SortStableFunc(list, func(a, b *machine) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	})
	return list
}

func (all inventory) addDisks(m *machine) {
	add := func(d disk) {
		same := func(other disk) bool { return other.volume == d.volume || other.claimName == d.claimName }
		if slices.ContainsFunc(m.disks, same) {
			return // a template replaces the volume of its name
		}
		d.claim, d.root = all.claim(m.namespace, d.claimName), d.volume == m.template.Annotations[translate.AnnotationVMRootVolume]
		if d.own = d.own || d.root || d.claim != nil && d.claim.Labels[labelVM] == m.name; d.root {
			m.disks = slices.Insert(m.disks, 0, d)
		} else {
			m.disks = append(m.disks, d)
		}
	}
	if m.set != nil {
		for _, t := range m.set.Spec.VolumeClaimTemplates {
			add(disk{volume: t.Name, claimName: t.Name + "-" + m.podName, own: true})
		}
	}
	for _, v := range m.template.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil {
			add(disk{volume: v.Name, claimName: c.ClaimName, readOnly: c.ReadOnly})
		}
	}
}

// find returns the VM with a name.
func (s *session) find(ctx context.Context, name string) (*machine, inventory, error) {
	all, err := s.inventory(ctx, s.namespace)
	if err != nil {
		return nil, all, err
	}
	m, err := s.pick(all, name)
	return m, all, err
}

// pick takes no other name for a VM, such as that of its pod. That can be the name of another VM, also of a deleted one.
func (s *session) pick(all inventory, name string) (*machine, error) {
	machines := all.machines()
	found := slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return m.name != name || m.isRemnant() })
	if len(found) == 1 {
		return found[0], nil
	} else if len(found) > 1 {
		return nil, fmt.Errorf("the VMs with the pods %s and %s both have the name %s: rename or delete one with kubectl",
			found[0].podName, found[1].podName, name)
	}
	for _, m := range machines {
		if m.set != nil && m.set.Name == name {
			return nil, fmt.Errorf("StatefulSet %s has several VMs: name one, such as %s", name, m.name)
		} else if m.set != nil && m.podName == name {
			return nil, fmt.Errorf("namespace %s has no VM %q. VM %s has a pod of that name", s.namespace, name, m.name)
		}
	}
	return nil, fmt.Errorf("namespace %s has no VM %q: see %s", s.namespace, name, s.hint("list"))
}

// isRemnant reports whether this is the pod of a StatefulSet that no longer has it.
func (m *machine) isRemnant() bool {
	return m.set == nil && ptr.Deref(metav1.GetControllerOf(m.pod), metav1.OwnerReference{}).Kind == "StatefulSet" &&
		m.pod.DeletionTimestamp != nil
}

func (m *machine) uid() types.UID {
	if m.set != nil {
		return m.set.UID
	}
	return m.pod.UID
}

// findAgain returns the same VM as it is now.
func (s *session) findAgain(ctx context.Context, old *machine) (*machine, inventory, error) {
	m, all, err := s.find(ctx, old.name)
	if err == nil && (m.uid() != old.uid() || old.root() != nil && m.root() != nil && m.root().UID != old.root().UID) {
		return nil, all, fmt.Errorf("VM %s was deleted meanwhile, and another one has its name", old.name)
	}
	return m, all, err
}

// checkLasting returns an error unless the VM has a StatefulSet of its own.
func (m *machine) checkLasting() error {
	if m.set == nil {
		return fmt.Errorf("VM %s is only a pod, which nothing would create again: make it a StatefulSet", m.name)
	} else if m.name != m.set.Name {
		return fmt.Errorf("StatefulSet %s has several VMs, and this would change all: use kubectl scale or kubectl edit",
			m.set.Name)
	}
	return nil
}

// findRunning is [session.find] for a verb that needs the guest.
func (s *session) findRunning(ctx context.Context, name string) (*machine, error) {
	m, _, err := s.find(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case m.pod == nil && !m.on():
		return nil, fmt.Errorf("VM %s is %s: run %s", name, strings.ToLower(m.state()), s.hint("start", name))
	case m.pod == nil || m.pod.Status.Phase != corev1.PodRunning:
		return nil, fmt.Errorf("VM %s does not run (%s): to wait for it, run %s", name, m.state(), s.hint("start", name))
	}
	return m, nil
}

// stoppedIn leaves out a client from which the claim has moved.
func stoppedIn(claim *corev1.PersistentVolumeClaim) vmorder.Stopped {
	note := vmorder.StoppedIn(claim)
	if claim != nil && note.Moved != claim.Annotations[annotationMoved] {
		note.Client = ""
	}
	return note
}

// suspended reports whether a VM is off, and has a memory. Its pod can outlast the save by a moment. If another program
// has stopped the VM, the annotation decides.
func (m *machine) suspended() bool {
	if m.on() {
		return false
	} else if note := stoppedIn(m.root()); note.Generation == m.set.Generation {
		return note.Suspended
	}
	return m.pod == nil && m.template.Annotations[translate.AnnotationVMOnStop] == suspend && m.root() != nil &&
		m.root().Spec.VolumeName != ""
}
