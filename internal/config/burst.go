package config

import (
	"fmt"
	"slices"
	"time"

	imageref "github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gpu"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// TaintKey is the key of the taints that keep pods off virtual nodes.
const TaintKey = translate.Domain + "/provider"

// Burst has the settings of bursting. A pod bursts when it runs on a virtual node because the regular nodes are full.
type Burst struct {
	// NamespaceSelector selects the namespaces whose pods can burst. It is required. {} selects all namespaces.
	NamespaceSelector *metav1.LabelSelector `json:"namespaceSelector,omitempty"`
	// PodSelector selects the pods that can burst, within the selected namespaces. Default: all pods.
	PodSelector metav1.LabelSelector `json:"podSelector,omitzero"`
	// After is the delay before an unschedulable pod bursts.
	After *metav1.Duration `json:"after,omitempty"`
	// IgnoreNetworkPolicies lets pods burst even if they would lose the protection of a NetworkPolicy, or of a policy that
	// no client enforces, or if Cilium would not recognize them in the policy of a regular pod.
	IgnoreNetworkPolicies bool `json:"ignoreNetworkPolicies,omitempty"`
	// IgnoreServices lets pods burst even if the traffic of a Service may miss them: without the pod network, with a
	// traffic policy Local, or from a load balancer that targets pods. Set it only if their callers can reach them.
	IgnoreServices bool `json:"ignoreServices,omitempty"`
	// PlacementTimeout is how long Nomad may take to place a burst pod. If Nomad takes longer, nomad-kubelet evicts the
	// pod.
	PlacementTimeout *metav1.Duration `json:"placementTimeout,omitempty"`
	// ReadyTimeout is how long a burst pod may take to become ready, in addition to the delay that its probes allow.
	// If it takes longer, nomad-kubelet evicts the pod, and its workload stops bursting for a while. 0s means no limit.
	ReadyTimeout *metav1.Duration `json:"readyTimeout,omitempty"`
	// Home enables moving burst pods back to the regular nodes. An empty object, {}, is enough to enable it. Default:
	// burst pods stay on Nomad until they end.
	Home *Home `json:"home,omitempty"`
}

// Home has the settings for moving burst pods back to the regular nodes.
type Home struct {
	// Settle is how long capacity on a regular node must stay free before a pod moves there.
	Settle *metav1.Duration `json:"settle,omitempty"`
	// PlaceholderImage is the image of the pods that reserve this capacity. It must do nothing, and run as any user.
	PlaceholderImage string `json:"placeholderImage,omitempty"`
}

// defaultPlaceholderImage must match burst/burst.yaml and templates/manifests.yaml in deploy/kubernetes.
const defaultPlaceholderImage = "registry.k8s.io/pause:3.10.1"

func (b *Burst) complete() {
	SetDefault(&b.After, &metav1.Duration{Duration: 30 * time.Second})
	SetDefault(&b.PlacementTimeout, &metav1.Duration{Duration: 2 * time.Minute})
	SetDefault(&b.ReadyTimeout, &metav1.Duration{Duration: 10 * time.Minute})
	if b.Home != nil {
		SetDefault(&b.Home.PlaceholderImage, defaultPlaceholderImage)
		SetDefault(&b.Home.Settle, &metav1.Duration{Duration: 5 * time.Minute})
	}
}

// BurstTaint returns the taint that burst pods tolerate. ok is false if the node has no such taint.
func (n *VirtualNode) BurstTaint() (_ corev1.Taint, ok bool) {
	for _, t := range *n.Taints {
		if t.Key == TaintKey && t.Effect == corev1.TaintEffectNoSchedule {
			return t, true
		}
	}
	return corev1.Taint{}, false
}

func (n *VirtualNode) validateBurst(at string, all []VirtualNode, bad func(string, ...any)) {
	b := n.Burst
	if b == nil {
		return
	}
	for _, name := range limited {
		if _, ok := n.Limits[name]; !ok {
			bad("%s.limits.%s: is required for burst: set the maximum that pods may use", at, name)
		}
	}
	if b.NamespaceSelector == nil {
		bad("%s.burst.namespaceSelector: is required: use {} for all namespaces", at)
	}
	selector := func(key string, s *metav1.LabelSelector) {
		if _, err := metav1.LabelSelectorAsSelector(s); err != nil {
			bad("%s.burst.%s: %v", at, key, err)
		}
	}
	selector("namespaceSelector", b.NamespaceSelector)
	selector("podSelector", &b.PodSelector)
	duration := func(key string, d *metav1.Duration) {
		if d.Duration < 0 {
			bad("%s.burst.%s: %s must not be negative", at, key, d.Duration)
		}
	}
	duration("after", b.After)
	duration("placementTimeout", b.PlacementTimeout)
	duration("readyTimeout", b.ReadyTimeout)
	if b.Home != nil {
		duration("home.settle", b.Home.Settle)
		if _, err := imageref.ParseNormalizedNamed(b.Home.PlaceholderImage); err != nil {
			bad("%s.burst.home.placeholderImage: %q must be the name of an image, such as %s",
				at, b.Home.PlaceholderImage, defaultPlaceholderImage)
		}
	}
	taint, ok := n.BurstTaint()
	if !ok {
		bad("%s.taints: burst requires a taint with the key %s and the effect NoSchedule", at, TaintKey)
		return
	}
	for _, other := range all {
		if t, ok := other.BurstTaint(); ok && other.Name != n.Name && t.Value == taint.Value {
			bad("%s.taints: virtual node %q also has the taint %s, so pods would burst to both: use different values",
				at, other.Name, taint.ToString())
		}
	}
}

// Limits maps resource names to quantities. The values stay unparsed until validation, so that an error message can
// name the setting, such as limits.cpu.
type Limits map[corev1.ResourceName]any

var limited = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods}

// Quantities returns the parsed limits. They must be valid.
func (l Limits) Quantities() corev1.ResourceList {
	list := corev1.ResourceList{}
	for name, value := range l {
		list[name] = resource.MustParse(fmt.Sprint(value))
	}
	return list
}

// Cap lowers the quantities in list to the limits. The limits must be valid.
func (l Limits) Cap(list corev1.ResourceList) {
	for name, limit := range l.Quantities() {
		if limit.Cmp(list[name]) < 0 {
			list[name] = limit
		}
	}
}

func (l Limits) validate(at string, bad func(string, ...any)) {
	for name, value := range l {
		switch q, err := resource.ParseQuantity(fmt.Sprint(value)); {
		case !slices.Contains(limited, name) && name != gpu.Whole:
			bad("%s.limits.%s: is unknown: use cpu, memory, pods or nvidia.com/gpu", at, name)
		case err != nil || q.Sign() < 0:
			bad(`%s.limits.%s: "%v" must be a quantity that is not negative, such as 64 or 256Gi`, at, name, value)
		case (name == corev1.ResourcePods || name == gpu.Whole) && q.MilliValue()%1000 != 0:
			bad("%s.limits.%s: %v must be a whole number", at, name, value)
		}
	}
}
