package offload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// reviewPod sends a new pod to the virtual nodes that would run it, or says why none would.
func (s *Server) reviewPod(ctx context.Context, pod *corev1.Pod, mode Mode) (v verdict, err error) {
	d := newDraft(pod)
	d.forgetRefusal()
	if name := pod.Spec.NodeName; name != "" &&
		!slices.ContainsFunc(s.config.VirtualNodes, func(n config.VirtualNode) bool { return n.HasNode(name) }) {
		if mode == Sandbox {
			return s.refuse(pod, mode,
				fmt.Errorf("spec.nodeName: the pod must run in gVisor, and %s is not a virtual node: remove it", name))
		}
		const warning = "spec.nodeName: the pod does not run on Nomad, because it names another node"
		return verdict{d.changes(pod), []string{warning}}, nil
	}
	around, err := s.lookAround(ctx, pod)
	if err != nil {
		return v, err
	}
	var unread error
	all := podfit.Nodes(s.config, sync.OnceValue(func() []corev1.Node {
		var list *corev1.NodeList
		list, unread = recent(s.answers, "nodes",
			func() (*corev1.NodeList, error) { return s.kube.CoreV1().Nodes().List(ctx, podfit.VirtualNodes) })
		return ptr.Deref(list, corev1.NodeList{}).Items
	}))
	nodes, err := candidates(&d.Pod, all, around.namespace.Labels[LabelNode])
	if unread != nil {
		return v, fmt.Errorf("read the virtual nodes: %w", unread)
	}
	if err != nil && mode == Always {
		err = fmt.Errorf("%w\nto run the pod on the regular nodes, label it %s=%s", err, LabelRun, Never)
	}
	if err == nil && mode == Sandbox {
		err = s.useSandbox(ctx, d, nodes[0].ClassForSandboxes())
	}
	if err == nil {
		nodes, err = s.accepting(ctx, &d.Pod, nodes, around)
	}
	if err != nil {
		return s.refuse(pod, mode, err)
	}
	d.selectRuntime(nodes)
	d.moveGPUSelector(nodes)
	v.warnings = s.warnings(ctx, &d.Pod, nodes, around)
	if d.place(nodes); !d.record() {
		v.warnings = append(v.warnings, "metadata.annotations: there is no room for "+annotationAdded+
			", so a second apply of the pod can fail: shorten them")
	}
	v.patch = d.changes(pod)
	return v, nil
}

// accepting returns those of the nodes that would run the pod, or why none would.
func (s *Server) accepting(
	ctx context.Context, pod *corev1.Pod, nodes []podfit.Node, around surroundings,
) ([]podfit.Node, error) {
	var reasons error
	claims := s.readClaims(ctx, pod)
	nodes = slices.DeleteFunc(nodes, func(n podfit.Node) bool {
		err := errors.Join(s.translate(ctx, pod, *n.VirtualNode), around.checkPolicies(n),
			checkClaims(pod, claims, *n.VirtualNode))
		if err != nil {
			reasons = errors.Join(reasons, fmt.Errorf("virtual node %s cannot run the pod: %w", n.Name, err))
		}
		return err != nil
	})
	if len(nodes) == 0 {
		return nil, reasons
	}
	return nodes, nil
}

// useSandbox makes a pod require its own kernel. name is the class for a pod that has none.
func (s *Server) useSandbox(ctx context.Context, d *draft, name string) error {
	if d.selectLabel(nodelabels.Sandbox, "true"); d.Spec.NodeSelector[nodelabels.Sandbox] != "true" {
		return fmt.Errorf(`spec.nodeSelector[%s]: the pods of this namespace need "true": remove it`, nodelabels.Sandbox)
	}
	if ptr.Deref(d.Spec.RuntimeClassName, "") != "" {
		return nil
	}
	d.Spec.RuntimeClassName, d.added.Class = &name, true
	// The API server would add the rest from the class, but not to our record, and then call the webhook again.
	class, err := recent(s.answers, "classes/"+name, func() (*nodev1.RuntimeClass, error) {
		return s.kube.NodeV1().RuntimeClasses().Get(ctx, name, metav1.GetOptions{})
	})
	if err != nil {
		return nil // the API server reports a missing class
	}
	if class.Overhead != nil && len(d.Spec.Overhead) == 0 {
		d.Spec.Overhead, d.added.Overhead = class.Overhead.PodFixed.DeepCopy(), true
	}
	scheduling := ptr.Deref(class.Scheduling, nodev1.Scheduling{})
	for _, key := range slices.Sorted(maps.Keys(scheduling.NodeSelector)) {
		d.selectLabel(key, scheduling.NodeSelector[key])
	}
	for _, t := range scheduling.Tolerations {
		if len(podfit.Untolerated(&d.Pod, []corev1.Taint{{Key: t.Key, Value: t.Value, Effect: t.Effect}})) > 0 {
			d.tolerate(t)
		}
	}
	return nil
}

// translate returns the fields for which a node would reject the pod.
func (s *Server) translate(ctx context.Context, pod *corev1.Pod, n config.VirtualNode) error {
	release, err := s.translating.Acquire(ctx, pod.Namespace, 1)
	if err != nil {
		return err
	}
	defer release()
	pod.Name, pod.UID = cmp.Or(pod.Name, fmt.Sprintf("%.58sxxxxx", pod.GenerateName)), "00000000-0000-0000-0000-000000000000"
	err = panics.Catch(func() error {
		_, err := admission.Admit(pod, translate.Inputs{Cluster: "dryrun", Node: config.Profile(n), Offline: true})
		return err
	})
	if _, rejected := errors.AsType[*translate.RejectedError](err); err == nil || rejected {
		return err
	}
	// The pod is not validated yet, and the API server has the better message. The controller translates it again.
	s.log.Debug("the translation of a new pod failed", "namespace", pod.Namespace, "error", err)
	return nil
}

// readClaims returns the pod's claims by name. It leaves out those that it cannot read, which may be created later.
// It reads each claim once, and none beyond the limit of volumes, for which the translation rejects the pod.
func (s *Server) readClaims(ctx context.Context, pod *corev1.Pod) map[string]claimcheck.Storage {
	claims, asked := map[string]claimcheck.Storage{}, map[string]bool{}
	for _, v := range pod.Spec.Volumes[:min(len(pod.Spec.Volumes), limits.Volumes.Most)] {
		if c := v.PersistentVolumeClaim; c != nil && !asked[c.ClaimName] {
			asked[c.ClaimName] = true
			if storage, err := (claimcheck.Reader{Kube: s.kube}).Get(ctx, pod.Namespace, c.ClaimName); err == nil {
				claims[c.ClaimName] = storage
			}
		}
	}
	return claims
}

// checkClaims refuses a pod that would never get one of its claims on a node.
func checkClaims(pod *corev1.Pod, claims map[string]claimcheck.Storage, n config.VirtualNode) error {
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if storage, ok := claims[name]; ok {
			verdict := storage.Judge(n.Site(), n.HostAccess)
			err := verdict.OtherSite
			if verdict.Unmountable != nil {
				err = claimcheck.Unmountable(verdict.Unmountable, n.Site())
			}
			if err != nil {
				return fmt.Errorf("spec.volumes[%s].persistentVolumeClaim (%s): %w", v.Name, name, err)
			}
		}
	}
	return nil
}

// surroundings has a pod's namespace, and the objects that select the pod.
type surroundings struct {
	namespace         *corev1.Namespace
	policy, cniPolicy string
	services          []*corev1.Service
}

// cached selects the API server's own cache. A consistent list waits up to 100 ms for a progress report of etcd.
var cached = metav1.ListOptions{ResourceVersion: "0"}

func (s *Server) lookAround(ctx context.Context, pod *corev1.Pod) (a surroundings, err error) {
	var g errgroup.Group
	policies := &networkingv1.NetworkPolicyList{}
	if slices.ContainsFunc(s.config.VirtualNodes, func(n config.VirtualNode) bool { return !n.NetworkPolicies }) {
		g.Go(func() (err error) {
			policies, err = s.kube.NetworkingV1().NetworkPolicies(pod.Namespace).List(ctx, cached)
			return err
		})
	}
	a.namespace, err = s.kube.CoreV1().Namespaces().Get(ctx, pod.Namespace, metav1.GetOptions{})
	if err := cmp.Or(err, g.Wait()); err != nil {
		return a, fmt.Errorf("read the namespace and its NetworkPolicies: %w", err)
	}
	// Tell a caller nothing about the objects of other namespaces.
	if mode := Mode(a.namespace.Labels[LabelRun]); mode != Always && mode != Sandbox {
		return a, fmt.Errorf("the label %s of the namespace has just changed: try again", LabelRun)
	}
	if pod.Spec.HostNetwork {
		return a, nil
	}
	// This is only for warnings, so an error does not count.
	list, err := recent(s.answers, "services/"+pod.Namespace,
		func() (*corev1.ServiceList, error) { return s.kube.CoreV1().Services(pod.Namespace).List(ctx, cached) })
	for i := 0; err == nil && i < len(list.Items) && len(a.services) < mostServices; i++ {
		if podfit.Service(&list.Items[i], pod) {
			a.services = append(a.services, &list.Items[i])
		}
	}
	if a.namespace.Labels[LabelPolicies] == "ignore" {
		return a, nil
	}
	for _, p := range policies.Items {
		if podfit.NetworkPolicy(&p, pod) {
			a.policy = p.Name
		}
	}
	if a.cniPolicy, err = s.cniPolicies.Find(ctx, pod, a.namespace); err != nil {
		return a, fmt.Errorf("read the policies that Nomad clients do not enforce: %w", err)
	}
	return a, nil
}

// recent reuses an answer of the API server for a second.
func recent[T any](answers *utilcache.Expiring, key string, read func() (T, error)) (T, error) {
	if found, ok := answers.Get(key); ok {
		return found.(T), nil
	}
	answer, err := read()
	if err == nil {
		answers.Set(key, answer, time.Second)
	}
	return answer, err
}

// checkPolicies refuses a pod that would lose a policy on a node.
func (a surroundings) checkPolicies(n podfit.Node) error {
	switch {
	case a.policy != "" && !n.NetworkPolicies:
		return errors.New(cnipolicy.Unenforced{Policy: "NetworkPolicy " + a.policy, Standard: true}.Message(n.VirtualNode))
	case a.cniPolicy != "":
		return errors.New(cnipolicy.Unenforced{Policy: a.cniPolicy}.Message(n.VirtualNode))
	}
	return nil
}
