// Package platform recognises the kind of a Kubernetes cluster from its objects, and knows the values of the Helm chart
// that each kind needs. docs/install/platforms.md has the reasons.
package platform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

// Kind is a distribution or a managed service of Kubernetes.
type Kind string

// The kinds that need other values than the defaults, or that users expect to see named.
const (
	Generic   Kind = "generic"
	EKS       Kind = "EKS"
	GKE       Kind = "GKE"
	AKS       Kind = "AKS"
	K3s       Kind = "k3s"
	RKE2      Kind = "RKE2"
	OpenShift Kind = "OpenShift"
	Talos     Kind = "Talos"
)

// Cluster has the objects from which the platform is recognised.
type Cluster struct {
	// Version is the version of the API server, such as v1.34.1-eks-1.
	Version string
	// Groups are the names of the API groups.
	Groups []string
	// Nodes are the regular nodes.
	Nodes      []corev1.Node
	DaemonSets []appsv1.DaemonSet
	// Arguments has the command lines of kube-apiserver and metrics-server, if they run as pods in kube-system.
	Arguments map[string][]string
	// DNS is the address of the cluster's DNS Service, or "".
	DNS string
}

// The keys of [Cluster.Arguments], which are also the names of the containers.
const apiServer, metricsServer = "kube-apiserver", "metrics-server"

// Read reads the objects with an administrator's client.
func Read(ctx context.Context, kube kubernetes.Interface) (*Cluster, error) {
	version, versionErr := kube.Discovery().ServerVersion()
	groups, groupsErr := kube.Discovery().ServerGroups()
	nodes, nodesErr := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: "type!=virtual-kubelet"})
	sets, setsErr := kube.AppsV1().DaemonSets("").List(ctx, metav1.ListOptions{})
	pods, podsErr := kube.CoreV1().Pods(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{})
	dns, dnsErr := ClusterDNS(ctx, kube)
	if err := cmp.Or(versionErr, groupsErr, nodesErr, setsErr, podsErr, dnsErr); err != nil {
		return nil, fmt.Errorf("recognise the platform: %w", err)
	}
	c := &Cluster{
		Version: version.GitVersion, Nodes: nodes.Items, DaemonSets: sets.Items, DNS: dns, Arguments: map[string][]string{},
	}
	for _, g := range groups.Groups {
		c.Groups = append(c.Groups, g.Name)
	}
	for _, p := range pods.Items {
		for _, container := range p.Spec.Containers {
			if container.Name == apiServer || container.Name == metricsServer {
				c.Arguments[container.Name] = slices.Concat(container.Command, container.Args)
			}
		}
	}
	return c, nil
}

// dnsServices are the names that the cluster's DNS Service has on the platforms.
var dnsServices = []types.NamespacedName{
	{Namespace: metav1.NamespaceSystem, Name: "kube-dns"},
	{Namespace: metav1.NamespaceSystem, Name: "rke2-coredns-rke2-coredns"},
	{Namespace: "openshift-dns", Name: "dns-default"},
}

// ClusterDNS returns the address of the cluster's DNS Service, or "" if there is none with a known name.
func ClusterDNS(ctx context.Context, kube kubernetes.Interface) (string, error) {
	for _, name := range dnsServices {
		s, err := kube.CoreV1().Services(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			return s.Spec.ClusterIP, err
		}
	}
	return "", nil
}

// Kind returns the platform.
func (c *Cluster) Kind() Kind {
	hasNode := func(f func(corev1.Node) bool) bool { return slices.ContainsFunc(c.Nodes, f) }
	switch {
	case strings.Contains(c.Version, "-eks-"):
		return EKS
	case strings.Contains(c.Version, "-gke."):
		return GKE
	case strings.Contains(c.Version, "+k3s"):
		return K3s
	case strings.Contains(c.Version, "+rke2"):
		return RKE2
	case slices.Contains(c.Groups, "security.openshift.io"):
		return OpenShift
	case hasNode(func(n corev1.Node) bool { return n.Labels["kubernetes.azure.com/cluster"] != "" }):
		return AKS
	case hasNode(IsTalos):
		return Talos
	}
	return Generic
}

// IsTalos reports whether a node runs Talos.
func IsTalos(n corev1.Node) bool { return strings.HasPrefix(n.Status.NodeInfo.OSImage, "Talos") }

// CheckSupport returns an error if nomad-kubelet cannot work in this cluster with the service account `user`.
func (c *Cluster) CheckSupport(ctx context.Context, kube kubernetes.Interface, user, node string) error {
	const fix = "nomad-kubelet must act as the kubelet of its virtual nodes: use a cluster that allows it, " +
		"such as GKE Standard (docs/install/platforms.md)"
	isAutopilot := func(n corev1.Node) bool { return strings.HasPrefix(n.Name, "gk3-") }
	if c.Kind() == GKE && slices.ContainsFunc(c.Nodes, isAutopilot) {
		return errors.New("GKE Autopilot is not supported. " + fix)
	}
	// RBAC never denies. So a denial comes from the platform, and the chart's roles will not change it.
	review, err := kube.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{User: user, ResourceAttributes: &authorizationv1.ResourceAttributes{
			Verb: "impersonate", Resource: "users", Name: "system:node:" + node,
		}},
	}, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("check whether the cluster allows impersonation: %w", err)
	}
	if review.Status.Denied {
		return fmt.Errorf("this cluster denies impersonation, as GKE Autopilot does (%s). %s", review.Status.Reason, fix)
	}
	return nil
}
