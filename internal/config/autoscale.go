package config

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Autoscale describes one new client of a pool that an autoscaler grows and shrinks.
type Autoscale struct {
	// Resources is what a new client has left for pods, after its reserved resources and its system jobs, for example
	// {cpu: 3800m, memory: 14Gi, nvidia.com/gpu: 1}. cpu and memory are required. Without ephemeral-storage, disk space
	// does not count.
	Resources Limits `json:"resources"`
	// Arch is the architecture of a new client.
	Arch string `json:"arch,omitempty"`
	// Labels is a map of the labels that a Node gets from such a client, for example {nomad-kubelet.io/kvm: "true"}.
	Labels map[string]string `json:"labels,omitempty"`
	// Attributes is a map of the attributes that pods use in Nomad constraints, for example {meta.rack: r1}. A pod with
	// a constraint for another attribute asks for no client.
	Attributes map[string]string `json:"attributes,omitempty"`
	// RuntimeClasses lists the RuntimeClasses that a new client can run. For none, write []. Default: all.
	RuntimeClasses *[]string `json:"runtimeClasses,omitempty"`
	// ScaleDownAfter is how long a client stays wanted after it was last needed.
	ScaleDownAfter *metav1.Duration `json:"scaleDownAfter,omitempty"`
}

func (a *Autoscale) complete() {
	SetDefault(&a.Arch, "amd64")
	SetDefault(&a.ScaleDownAfter, &metav1.Duration{Duration: 10 * time.Minute})
}

func (n *VirtualNode) validateAutoscale(at string, all []VirtualNode, bad func(string, ...any)) {
	a := n.Autoscale
	if a == nil {
		return
	}
	at += ".autoscale"
	if a.Resources[corev1.ResourceCPU] == nil || a.Resources[corev1.ResourceMemory] == nil {
		bad("%s.resources: set cpu and memory of one client, for example {cpu: 3800m, memory: 14Gi}", at)
	}
	for name, value := range a.Resources {
		known := name == corev1.ResourceCPU || name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage
		switch q, err := resource.ParseQuantity(fmt.Sprint(value)); {
		case !known && !strings.Contains(string(name), "/"):
			bad("%s.resources.%s: is unknown: use cpu, memory, ephemeral-storage or a device like nvidia.com/gpu", at, name)
		case err != nil || q.Sign() <= 0:
			bad(`%s.resources.%s: "%v" must be a positive quantity, such as 4 or 16Gi`, at, name, value)
		case known && name != corev1.ResourceCPU && q.Value() < 1<<20:
			bad(`%s.resources.%s: "%v" is less than 1Mi: add a unit, such as Gi`, at, name, value)
		}
	}
	if a.Arch != "amd64" && a.Arch != "arm64" {
		bad("%s.arch: %q must be amd64 or arm64", at, a.Arch)
	}
	for _, err := range metavalidation.ValidateLabels(a.Labels, field.NewPath(at, "labels")) {
		bad("%v", err)
	}
	for key := range a.Attributes {
		if strings.ContainsAny(key, "${}") {
			bad("%s.attributes: write %q without ${}", at, key)
		}
	}
	for i := 0; a.RuntimeClasses != nil && i < len(*a.RuntimeClasses); i++ {
		if class := (*a.RuntimeClasses)[i]; n.Runtimes[class].Driver == "" {
			bad("%s.runtimeClasses: %q is unknown: remove it, or add it to runtimes", at, class)
		}
	}
	if a.ScaleDownAfter != nil && a.ScaleDownAfter.Duration < 0 {
		bad("%s.scaleDownAfter: %s must not be negative", at, a.ScaleDownAfter.Duration)
	}
	for _, other := range all {
		if other.Autoscale != nil && other.Name < n.Name && other.NodePool == n.NodePool &&
			(len(n.Datacenters) == 0 || len(other.Datacenters) == 0) {
			bad("%s: virtual node %q scales the same clients: give each its own nodePool or datacenters", at, other.Name)
		}
	}
}
