package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// downNodes has the names of the regular nodes that are not Ready. Their pods neither start nor end, so no command
// waits for them.
type downNodes []string

func readDownNodes(ctx context.Context, kube kubernetes.Interface) (down downNodes, err error) {
	nodes, err := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: "type!=virtual-kubelet,!" + virtualNodeLabel})
	if err != nil {
		return nil, err
	}
	for _, n := range nodes.Items {
		if nodeReady(&n) != nil {
			down = append(down, n.Name)
		}
	}
	return down, nil
}

const checkDownNodes = "regular nodes"

func (d downNodes) checks() []report.Check {
	if len(d) == 0 {
		return nil
	}
	return []report.Check{{Where: Name, What: checkDownNodes, Result: report.Warn, Found: "not Ready: " + some(d),
		Breaks: "our pods on these nodes start or change only when the nodes are back",
		Remedy: "repair the nodes, or remove them with kubectl delete node"}}
}

// some joins the first items of a list.
func some(items []string) string {
	const most = 10
	if len(items) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:most], ", "), len(items)-most)
	}
	return strings.Join(items, ", ")
}

// unready sorts the replicas of a Deployment that are not ready. It counts those that the nodes explain, and describes
// the others. With hostNetwork, a replica can also lack a node because one is down.
func (d downNodes) unready(
	ctx context.Context, kube kubernetes.Interface, of *appsv1.Deployment,
) (stranded int32, others []string, err error) {
	pods, err := kube.CoreV1().Pods(of.Namespace).List(ctx, selecting(of.Spec.Selector))
	if err != nil {
		return 0, nil, err
	}
	for _, p := range pods.Items {
		unschedulable := podCondition(&p, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
		switch {
		case podReady(&p), p.DeletionTimestamp != nil, p.Status.Phase == corev1.PodFailed, p.Status.Phase == corev1.PodSucceeded:
		case slices.Contains(d, p.Spec.NodeName), len(d) > 0 && p.Spec.HostNetwork && unschedulable:
			stranded++
		default:
			others = append(others, describeUnready(&p))
		}
	}
	return stranded, others, nil
}

// releasePods removes the Terminating pods of the chart from the nodes that are down, and names the other ones. A kubelet
// that returns stops the containers of a pod that is gone.
func (c *Clusters) releasePods(ctx context.Context) (ending []string, err error) {
	down, err := readDownNodes(ctx, c.kube)
	if err != nil {
		return nil, err
	}
	pods := c.kube.CoreV1().Pods(c.kubectl.Namespace)
	list, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/name in (" + Name + "," + netbridge + ")"})
	if err != nil {
		return nil, err
	}
	for _, p := range list.Items {
		if p.DeletionTimestamp == nil {
			continue
		}
		if !slices.Contains(down, p.Spec.NodeName) {
			ending = append(ending, describeUnready(&p))
		} else if _, err := exists(pods.Delete(ctx, p.Name, *metav1.NewDeleteOptions(0))); err != nil {
			return nil, err
		}
	}
	return ending, nil
}
