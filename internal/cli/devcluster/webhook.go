package devcluster

import (
	"context"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	deploykubernetes "github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
)

var webhookService = regexp.MustCompile(`service: \{.*path: (/\w+)\}`)

// webhookManifests returns the policies for names, and webhook.yaml with this machine in place of the Service.
func (c *Cluster) webhookManifests() string {
	address := net.JoinHostPort(c.Config().Kubelet.NodeIP, strconv.Itoa(c.Ports.Webhook))
	var keys []string
	for _, n := range c.providerConfig().VirtualNodes {
		keys = append(keys, n.NodeKeys()...)
	}
	keys = append(keys, slices.Sorted(maps.Keys(c.providerConfig().NodeLabels))...)
	return deploykubernetes.NamePolicies(keys...) + "---\n" +
		webhookService.ReplaceAllString(deploykubernetes.Webhook, "url: https://"+address+"$1")
}

// volumeRoles returns volumeroles.yaml with the webhook's port on the virtual nodes in place of the Service. These
// names do not allow the kubelet API.
func (c *Cluster) volumeRoles(nodes []string) string {
	port := ":" + strconv.Itoa(c.Ports.Webhook)
	return strings.NewReplacer("services/proxy", "nodes/proxy",
		"nomad-kubelet-webhook:webhook", strings.Join(nodes, port+`", "https:`)+port).Replace(deploykubernetes.VolumeRoles)
}

// addWebhook creates the webhook in a user's Kubernetes, unless an installation has created it.
func (c *Cluster) addWebhook(ctx context.Context, client kubernetes.Interface) error {
	found, err := client.AdmissionregistrationV1().MutatingWebhookConfigurations().
		Get(ctx, offload.Configuration, metav1.GetOptions{})
	switch {
	case err != nil && !apierrors.IsNotFound(err):
		return err
	case err == nil && found.Labels[managedBy] != fieldManager:
		c.printf("  the label %s selects the installation that the cluster already has", offload.LabelRun)
		return nil
	case c.Config().WebhookAddress == "":
		c.printf("  the label %s has no effect: set --node-ip", offload.LabelRun)
		return nil
	}
	manifests, _, _ := strings.Cut(c.webhookManifests(), "# The rest of this file is for the service account.")
	return c.apply(ctx, "webhook.yaml",
		strings.ReplaceAll(manifests, "app.kubernetes.io/name: nomad-kubelet", managedBy+": "+fieldManager))
}
