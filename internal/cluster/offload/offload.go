// Package offload is the admission webhook that sends the pods and claims of labelled namespaces to Nomad
// (docs/pods/namespaces.md). Every replica serves it.
//
// deploy/kubernetes/webhook.yaml selects the objects, so that the exempt ones do not depend on this program. The
// webhook asks the API server for each pod, because a chart creates its namespace, policies and pods at once.
package offload

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The labels of a namespace.
const (
	// LabelRun has a [Mode].
	LabelRun = translate.Domain + "/run"
	// LabelNode has the name of a virtual node.
	LabelNode = translate.Domain + "/node"
	// LabelPolicies with the value "ignore" admits pods whose network policies are not enforced.
	LabelPolicies = cnipolicy.Label
)

// Mode is a value of [LabelRun].
type Mode string

// The modes. Never also exempts a single pod or claim from Always.
const (
	Always  Mode = "always"
	Sandbox Mode = "sandbox"
	Never   Mode = "never"
)

// The names of objects in deploy/kubernetes.
const (
	// Configuration is the MutatingWebhookConfiguration.
	Configuration = "nomad-kubelet"

	service = "nomad-kubelet-webhook"
)

// verdict is the answer for an object that is admitted.
type verdict struct {
	patch    []operation
	warnings []string
}

// operation is a step of a JSON patch.
type operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}
