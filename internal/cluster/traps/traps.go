// Package traps finds objects that are valid, but do not work as their author expects with pods on Nomad. doctor and
// the events of [Warner] share its findings.
package traps

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Reason is a kind of trap, and the reason of its event.
type Reason string

// The kinds of traps.
const (
	ForeignClaim  Reason = "ForeignStorageClass"
	CalledService Reason = "APIServerCallsNomad"
	LocalService  Reason = "LocalTrafficPolicy"
	PodBalancer   Reason = "LoadBalancerTargetsPods"
	NodeAddress   Reason = "VirtualNodeAddress"
	IdentityAgent Reason = "NoIdentityAgent"
	MissingPrefix Reason = "MissingPrefix"
	IgnoredName   Reason = "IgnoredName"
	UnusedClaim   Reason = "UnusedClaim"
	UnknownPeer   Reason = "UnknownToCilium"
)

// Trap is one finding.
type Trap struct {
	Object                corev1.ObjectReference
	Reason                Reason
	Found, Breaks, Remedy string
}

// Finder looks for traps. It is not safe for concurrent use. Its methods return what they have found even with an
// error, so that one missing permission does not hide the other traps.
type Finder struct {
	Kube kubernetes.Interface
	// Ours reports whether a Node is one of our virtual nodes.
	Ours func(node string) bool
	// HostAccess returns the setting of one of our Nodes. For "", it returns those of all.
	HostAccess func(node string) []translate.HostAccess
	// Config tells our unbound pods from those of other sites. It can be nil.
	Config *config.Config

	conversions     []call
	conversionsRead time.Time
	policies        *cnipolicy.Finder
}

// cached lets the API server answer a list from its cache.
var cached = metav1.ListOptions{ResourceVersion: "0"}

func reference(kind string, o *metav1.ObjectMeta) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: "v1", Kind: kind, Namespace: o.Namespace, Name: o.Name, UID: o.UID}
}

func active(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed
}
