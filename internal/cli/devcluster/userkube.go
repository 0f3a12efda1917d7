package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	deploykubernetes "github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// managedBy is the label of the objects that the cluster creates in a user's Kubernetes. Its value is [fieldManager].
const managedBy = "app.kubernetes.io/managed-by"

// adoptKubeconfig copies the current context of [Options.Kubeconfig] to the state directory, and checks that the
// cluster is usable. [Cluster.Down] changes the user's cluster only if the copy exists.
func (c *Cluster) adoptKubeconfig(ctx context.Context) error {
	again := exists(c.KubeconfigFile())
	kc, err := clientcmd.LoadFromFile(c.opts.Kubeconfig)
	if err == nil && !again { // the user's current context may have changed since
		if err = errors.Join(clientcmd.ResolveLocalPaths(kc), clientcmdapi.MinifyConfig(kc)); err == nil {
			err = clientcmd.WriteToFile(*kc, c.KubeconfigFile())
		}
	}
	if err != nil {
		return fmt.Errorf("--kubeconfig %s: %w", c.opts.Kubeconfig, err)
	}
	if err = c.inspectUserKubernetes(ctx, again); err != nil && !again {
		return errors.Join(err, os.Remove(c.KubeconfigFile()))
	}
	return err
}

func (c *Cluster) inspectUserKubernetes(ctx context.Context, again bool) error {
	client, err := c.kubernetes()
	if err != nil {
		return fmt.Errorf("--kubeconfig %s: %w", c.opts.Kubeconfig, err)
	}
	switch _, err := client.CoreV1().Nodes().Get(ctx, VirtualNode, metav1.GetOptions{}); {
	case err == nil && !again:
		return fmt.Errorf("the cluster already has the Node %[1]s: "+
			"stop the nomad-kubelet that serves it, and run kubectl delete node %[1]s", VirtualNode)
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("cannot use the cluster of %s (%w): start it, or fix --kubeconfig", c.opts.Kubeconfig, err)
	}
	if c.opts.NodeIP == "" {
		c.opts.NodeIP = addressToward(ctx, client)
	}
	return c.save()
}

// addressToward returns this machine's address in the network of the API server, or "" if it is unknown. With kind,
// this is the gateway of kind's Docker network.
func addressToward(ctx context.Context, client kubernetes.Interface) string {
	slice, err := client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil || len(slice.Endpoints) == 0 || len(slice.Endpoints[0].Addresses) == 0 {
		return ""
	}
	// This only looks up the route, and sends nothing.
	conn, err := net.Dial("udp4", net.JoinHostPort(slice.Endpoints[0].Addresses[0], "443"))
	if err != nil {
		return ""
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP.String()
}

// addStorage creates our StorageClass in a user's Kubernetes, unless an installation has created it.
func (c *Cluster) addStorage(ctx context.Context, client kubernetes.Interface) error {
	_, err := client.StorageV1().CSIDrivers().Get(ctx, translate.CSIDriverHostVolume, metav1.GetOptions{})
	if !apierrors.IsNotFound(err) {
		return err
	}
	return c.apply(ctx, "storage.yaml",
		strings.ReplaceAll(deploykubernetes.Storage, "app.kubernetes.io/name: nomad-kubelet", managedBy+": "+fieldManager))
}

// restoreUserKubernetes deletes the virtual node, its pods and our other objects from a user's Kubernetes. Claims and
// PersistentVolumes stay.
func (c *Cluster) restoreUserKubernetes(ctx context.Context) error {
	if c.ownKubernetes() || !exists(c.KubeconfigFile()) {
		return nil
	}
	client, err := c.kubernetes()
	if err != nil {
		return err
	}
	now := metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}
	err = client.CoreV1().Nodes().Delete(ctx, VirtualNode, now)
	if _, unreachable := errors.AsType[*url.Error](err); unreachable {
		c.printf("  cannot reach the Kubernetes cluster; if it still exists, run: kubectl delete node %s", VirtualNode)
		return nil
	}
	if err == nil {
		c.printf("  deleted node %s", VirtualNode)
	}
	own := metav1.ListOptions{LabelSelector: managedBy + "=" + fieldManager}
	election := c.providerConfig()
	election.Complete()
	errs := []error{
		err,
		client.AdmissionregistrationV1().MutatingWebhookConfigurations().DeleteCollection(ctx, now, own),
		client.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().DeleteCollection(ctx, now, own),
		client.AdmissionregistrationV1().ValidatingAdmissionPolicies().DeleteCollection(ctx, now, own),
		client.NodeV1().RuntimeClasses().DeleteCollection(ctx, now, own),
		client.StorageV1().StorageClasses().DeleteCollection(ctx, now, own),
		client.StorageV1().CSIDrivers().DeleteCollection(ctx, now, own),
		client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Delete(ctx, VirtualNode, now),
		client.CoordinationV1().Leases(election.LeaderElection.Namespace).Delete(ctx, election.LeaderElection.Name, now),
		client.CoordinationV1().Leases(election.LeaderElection.Namespace).Delete(ctx, configguard.Lease(election), now),
	}
	pods, err := client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + VirtualNode})
	if errs = append(errs, err); err == nil {
		for _, p := range pods.Items {
			errs = append(errs, client.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, now))
		}
	}
	return errors.Join(slices.DeleteFunc(errs, apierrors.IsNotFound)...)
}
