package dryrun

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	deploykubernetes "github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// dryRunCase is a pod as the controller would get it, and the findings about the objects around it.
type dryRunCase struct {
	pod        *corev1.Pod
	in         translate.Inputs
	rejections []translate.Rejection
	notes      []translate.Note
	// losesPolicy is true if a NetworkPolicy selects the pod, and the node does not enforce it.
	losesPolicy bool
	// findings says what else would not work. One that blocks the pod is also among the rejections, with --run.
	findings []podfit.Finding
}

// dryRunPolicy is a NetworkPolicy of the input.
type dryRunPolicy struct {
	name string
	pods labels.Selector
}

func fixPolicy(n podfit.Node) string {
	return n.FixNetwork() + ", or label the namespace " + offload.LabelPolicies + "=ignore"
}

// exempt reports whether run=always leaves a pod or a claim alone (deploy/kubernetes/webhook.yaml).
func exempt(o metav1.Object) bool {
	owner := metav1.GetControllerOf(o)
	return offload.Mode(o.GetLabels()[offload.LabelRun]) == offload.Never || owner != nil && owner.Kind == "DaemonSet"
}

// newCase prepares a pod for a namespace with the given label, which may be empty. It changes the pod.
func (m *manifests) newCase(p dryRunPod, to target, run offload.Mode, neighbours []*corev1.Pod) dryRunCase {
	pod, spec, in := p.pod, &p.pod.Spec, to.in
	c := dryRunCase{pod: pod, in: m.inputs(in, pod.Namespace), findings: m.findings(p, to.node, neighbours)}
	for _, f := range c.findings {
		if f.Blocks && run != "" {
			c.rejections = append(c.rejections, translate.Rejection{Field: f.Field, Reason: f.Message()})
		}
	}
	if run == offload.Sandbox {
		spec.RuntimeClassName = new(cmp.Or(ptr.Deref(spec.RuntimeClassName, ""), to.node.ClassForSandboxes()))
		spec.NodeSelector = labels.Merge(spec.NodeSelector, labels.Set{nodelabels.Sandbox: "true"})
	}
	for _, manifest := range []string{deploykubernetes.Sandbox, deploykubernetes.VMPod} {
		var class nodev1.RuntimeClass
		if spec.RuntimeClassName != nil && len(spec.Overhead) == 0 && yaml.Unmarshal([]byte(manifest), &class) == nil &&
			*spec.RuntimeClassName == m.storage.site.Object(class.Name) {
			spec.Overhead = class.Overhead.PodFixed
		}
	}
	m.storage.bindClaims(&c, run)
	offline := run == "" && pod.Annotations[translate.AnnotationSandboxNetwork] == "none"
	if in.Node.NetworkPolicies || spec.HostNetwork || offline || m.ignoresPolicies[pod.Namespace] {
		return c
	}
	policies := m.policies[pod.Namespace]
	i := slices.IndexFunc(policies, func(p dryRunPolicy) bool { return p.pods.Matches(labels.Set(pod.Labels)) })
	if c.losesPolicy = i >= 0; c.losesPolicy {
		const field = "metadata.labels"
		text := fmt.Sprintf("NetworkPolicy %.253s selects the pod, and the node does not enforce it", policies[i].name)
		if run == "" && to.node.Network == translate.NetworkNetbridge { // the operator has turned the policies off
			c.notes = append(c.notes, translate.Note{Field: field, Message: text})
		} else {
			c.rejections = append(c.rejections, translate.Rejection{Field: field, Reason: text + ": " + fixPolicy(to.node)})
		}
	}
	return c
}

func rejectionsIn(err error) []translate.Rejection {
	if r, ok := errors.AsType[*translate.RejectedError](err); ok {
		return r.Rejections
	}
	return nil
}

// judge admits a pod as the controller does. It also fails if a container would wait with CreateContainerConfigError.
func (c dryRunCase) judge() (*translate.Result, error) {
	res, err := admission.Admit(c.pod, c.in)
	if len(c.rejections) > 0 {
		return nil, &translate.RejectedError{Rejections: slices.Concat(rejectionsIn(err), c.rejections)}
	}
	if err != nil {
		return nil, err
	}
	var waiting []string
	for _, c := range ptr.Deref(res.Files, translate.Files{}).Containers {
		if c.Invalid != "" && !c.Ephemeral {
			waiting = append(waiting, fmt.Sprintf("container %s cannot start: %s", c.Task, c.Invalid))
		}
	}
	if len(waiting) > 0 {
		return nil, &translate.MissingError{Messages: waiting}
	}
	res.Notes = append(res.Notes, c.notes...)
	return res, nil
}
