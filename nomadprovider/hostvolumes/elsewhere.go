package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/storage/volume"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// kube-scheduler does not learn why a Node was wrong for a claim, and would select it again. But it follows a volume
// that is on another Node. A volume cannot be taken back, so that Node must meet the rules of both schedulers.

// instead is [provisioner.elsewhere] with an error that begins with the fault of the selected Node.
func (p *provisioner) instead(ctx context.Context, o controller.ProvisionOptions, fault error) ([]Client, error) {
	clients, err := p.elsewhere(ctx, o)
	if err != nil {
		return nil, fmt.Errorf("%w; %w", fault, err)
	}
	return clients, nil
}

// elsewhere returns at least one other client for a claim whose selected Node, that of a single client, is unsuitable.
func (p *provisioner) elsewhere(ctx context.Context, o controller.ProvisionOptions) ([]Client, error) {
	list, err := p.Kube.CoreV1().Nodes().List(ctx, podfit.VirtualNodes)
	if err != nil {
		return nil, fmt.Errorf("list the Nodes: %w", err)
	}
	i := slices.IndexFunc(list.Items, func(n corev1.Node) bool { return n.Name == o.SelectedNodeName })
	if i < 0 {
		return nil, errNowhere
	}
	pool := p.node(list.Items[i].Labels[nodelabels.VirtualNode])
	_, waiting, err := p.mountedWith(ctx, o.PVC)
	if err != nil {
		return nil, err
	} else if pool == nil || len(waiting) == 0 {
		return nil, errNowhere
	}
	pod := slices.MaxFunc(waiting, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	clients, err := p.candidates(ctx, pool, o.PVC)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNowhere, err)
	}
	if pod.Spec.NodeName != "" || podfit.DependsOnOtherNodes(pod) {
		return nil, fmt.Errorf("only kube-scheduler can choose another Node for pod %s, because of its pod affinity or "+
			"spread: select the suitable Nodes in its nodeSelector", pod.Name)
	}
	around, err := p.readNamespace(ctx, pod.Namespace)
	if err != nil {
		return nil, err
	}
	nodes := map[string]*corev1.Node{}
	for _, n := range slices.Delete(list.Items, i, i+1) {
		if n.Labels[nodelabels.VirtualNode] == pool.Name && around.mayGet(pod, &n) &&
			inTopology(o.StorageClass.AllowedTopologies, &n) {
			nodes[n.Labels[nodelabels.ClientID]] = &n
		}
	}
	var chosen []Client
	for _, c := range clients {
		if node := nodes[c.ID]; node != nil && len(chosen) < mostAlternatives {
			bound, err := p.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx,
				metav1.ListOptions{FieldSelector: "spec.nodeName=" + node.Name, ResourceVersion: "0"})
			if err != nil {
				return nil, fmt.Errorf("list the pods of Node %s: %w", node.Name, err)
			}
			if fitsBeside(pod, node, append(bound.Items, around.headedFor(c.ID, node.Name)...)) {
				chosen = append(chosen, c)
			}
		}
	}
	if len(chosen) == 0 {
		return nil, errNowhere
	}
	return chosen, nil
}

// mostAlternatives bounds the requests for one claim.
const mostAlternatives = 8

var errNowhere = errors.New("no other Node suits the claim's pod")

func inTopology(allowed []corev1.TopologySelectorTerm, node *corev1.Node) bool {
	return len(allowed) == 0 || slices.ContainsFunc(allowed, func(term corev1.TopologySelectorTerm) bool {
		return !slices.ContainsFunc(term.MatchLabelExpressions, func(r corev1.TopologySelectorLabelRequirement) bool {
			return !slices.Contains(r.Values, node.Labels[r.Key])
		})
	})
}

// namespace has the pods without a Node. The maps are by the name of a claim.
type namespace struct {
	unbound  []corev1.Pod
	volumes  map[string]*corev1.PersistentVolume
	selected map[string]string
}

func (p *provisioner) readNamespace(ctx context.Context, name string) (*namespace, error) {
	pods, podsErr := p.Kube.CoreV1().Pods(name).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName="})
	claims, claimsErr := p.Kube.CoreV1().PersistentVolumeClaims(name).List(ctx, metav1.ListOptions{})
	volumes, err := p.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err := errors.Join(podsErr, claimsErr, err); err != nil {
		return nil, fmt.Errorf("list the pods and volumes of namespace %s: %w", name, err)
	}
	n := &namespace{pods.Items, map[string]*corev1.PersistentVolume{}, map[string]string{}}
	for _, c := range claims.Items {
		n.selected[c.Name] = c.Annotations[annSelectedNode]
	}
	for _, pv := range volumes.Items {
		if r := pv.Spec.ClaimRef; r != nil && r.Namespace == name && pv.Status.Phase != corev1.VolumeReleased {
			n.volumes[r.Name] = &pv
		}
	}
	return n, nil
}

// mayGet applies the labels and taints of a Node, and the node affinity of the pod's other volumes.
func (n *namespace) mayGet(pod *corev1.Pod, node *corev1.Node) bool {
	match, _ := podfit.Labels(pod, node)
	return match && !node.Spec.Unschedulable && len(podfit.Untolerated(pod, node.Spec.Taints)) == 0 &&
		!slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			pv := n.volumes[translate.ClaimName(pod, &v)]
			return pv != nil && volume.CheckNodeAffinity(pv, node.Labels) != nil
		})
}

// headedFor returns the pods that a claim will take to a client.
func (n *namespace) headedFor(client, node string) []corev1.Pod {
	return slices.DeleteFunc(slices.Clone(n.unbound), func(pod corev1.Pod) bool {
		return !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			claim := translate.ClaimName(&pod, &v)
			if pv := n.volumes[claim]; pv != nil {
				return localpv.Client(pv) == client
			}
			return n.selected[claim] == node
		})
	})
}

// fitsBeside reports whether the other pods of a Node leave a pod its requests and host ports, and tolerate it.
func fitsBeside(pod *corev1.Pod, node *corev1.Node, others []corev1.Pod) bool {
	requests := func(pod *corev1.Pod) corev1.ResourceList {
		l := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
		l[corev1.ResourcePods] = *resource.NewQuantity(1, resource.DecimalSI)
		return l
	}
	total := requests(pod)
	for _, other := range others {
		if other.UID == pod.UID || other.Status.Phase == corev1.PodSucceeded || other.Status.Phase == corev1.PodFailed {
			continue
		}
		if podfit.Repel(pod, &other) {
			return false
		}
		for name, amount := range requests(&other) {
			if sum, needed := total[name]; needed {
				sum.Add(amount)
				total[name] = sum
			}
		}
	}
	for name, sum := range total {
		if sum.Cmp(node.Status.Allocatable[name]) > 0 {
			return false
		}
	}
	return true
}
