package emulation

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// cniDaemonSet has the name, the labels and the placement of the plugin's DaemonSet. Its pod does nothing.
const cniDaemonSet = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %s, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: %[1]s}}
  template:
    metadata: {labels: {k8s-app: %[1]s}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      nodeSelector: {kubernetes.io/os: linux}
      affinity: %s
      terminationGracePeriodSeconds: 0
      containers: [{name: agent, image: "busybox:1.36", command: [sleep, 1d]}]
`

const vpcAffinity = `{nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
        {matchExpressions: [{key: eks.amazonaws.com/compute-type, operator: NotIn,
          values: [fargate, hybrid, auto]}]}]}}}`

func (p *Platform) startCNI() {
	// The pods of the regular node have addresses in 10.244.1.0/24.
	podCIDR, affinity := "10.244.1.0/24", "{}"
	switch p.CNI {
	case Calico, Cilium:
		podCIDR = "10.200.1.0/24"
	case VPC:
		podCIDR, affinity = "", vpcAffinity
	}
	p.kubectl("", "patch", "node", devcluster.OnPremNode, "-p", fmt.Sprintf(`{"spec": {"podCIDR": %q}}`, podCIDR))
	if p.CNI == "" {
		return
	}
	daemonSet := fmt.Sprintf(cniDaemonSet, p.CNI, affinity)
	switch p.CNI {
	case Calico:
		daemonSet = CalicoNode
		for _, api := range CalicoAPIs {
			p.kubectl(api.CRD(), "create", "-f", "-")
			p.kubectl("", "wait", "--for=condition=Established", "crd/"+api.Pools())
			p.kubectl(api.Pool(p.Pool), "create", "-f", "-")
		}
	case Cilium:
		p.kubectl("", "-n", "kube-system", "create", "configmap", "cilium-config", "--from-literal=ipam=cluster-pool",
			"--from-literal=cluster-pool-ipv4-cidr="+p.Pool)
	}
	p.kubectl(daemonSet, "create", "-f", "-")
	p.kubectl("", "-n", "kube-system", "rollout", "status", "--timeout=2m", "daemonset/"+string(p.CNI))
	if p.CNI == Cilium {
		p.repeat(p.taintLikeCilium)
	}
}

// taintLikeCilium stands in for Cilium's operator. It taints each Node whose Cilium pod is scheduled, but not running.
func (p *Platform) taintLikeCilium(ctx context.Context) {
	taint := corev1.Taint{Key: "node.cilium.io/agent-not-ready", Effect: corev1.TaintEffectNoSchedule}
	pods, _ := p.kube.CoreV1().Pods(metav1.NamespaceSystem).List(ctx,
		metav1.ListOptions{LabelSelector: "k8s-app=cilium", FieldSelector: "spec.nodeName!=,status.phase!=Running"})
	for _, pod := range pods.Items {
		node, err := p.kube.CoreV1().Nodes().Get(ctx, pod.Spec.NodeName, metav1.GetOptions{})
		if err == nil && pod.DeletionTimestamp == nil && !slices.Contains(node.Spec.Taints, taint) {
			node.Spec.Taints = append(node.Spec.Taints, taint)
			_, _ = p.kube.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
		}
	}
}
