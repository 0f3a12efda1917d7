package install

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// kubeletTimeout is how long the API server gets to reach a virtual node.
const kubeletTimeout = 8 * time.Second

// kubeletAPI checks that the API server reaches the kubelet API of a virtual node, as it must for logs and exec.
func (k Kubectl) kubeletAPI(ctx context.Context, n *corev1.Node) report.Check {
	c := report.Check{Where: Name, What: "kubelet API of " + n.Name, Result: report.OK, Found: "the API server reaches it"}
	kube, _, err := k.Client()
	if err != nil {
		return check(c.Where, c.What, "", err, "")
	}
	call, cancel := context.WithTimeout(ctx, kubeletTimeout)
	defer cancel()
	err = kube.CoreV1().RESTClient().Get().Resource("nodes").Name(n.Name).SubResource("proxy").Suffix("healthz").
		MaxRetries(0).Do(call).Error()
	if err == nil {
		return c
	}
	c.Result, c.Found, c.Breaks = report.Fail, err.Error(), "kubectl logs, exec and port-forward"
	has := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(c.Found, text) })
	}
	switch {
	case has(`cannot get resource "nodes/proxy"`):
		c.Result, c.Breaks, c.Remedy = report.Unknown, "", "repeat the command as an administrator"
	case has("x509:"):
		c.Remedy = "the API server verifies kubelets: " + k.certificateFix(ctx, kube, n.Name)
	case has("502 Bad Gateway") && slices.ContainsFunc(n.Status.Addresses, isInternalIP):
		c.Remedy = "the egress proxy of the API server refuses the address; on k3s and RKE2, " +
			"set config.kubelet.addressType: Hostname"
	case has("No agent available"):
		c.Remedy = "the egress proxy of the API server has no agent: check the konnectivity pods in kube-system"
	case has("lookup " + n.Name):
		c.Remedy = "the API server looks up the name of the Node in DNS: set config.kubelet.addressType: Hostname"
	case has("no preferred addresses"):
		c.Remedy = "the API server ignores this type of address: change config.kubelet.addressType"
	case has("Unauthorized", "provide credentials"):
		c.Remedy = "nomad-kubelet does not know the CA of the API server's client certificate: add the CA to the Secret " +
			secretName + " as client-ca.crt, and set config.kubelet.clientCAFile: " + secretDir + "client-ca.crt"
	case has("Forbidden (user="):
		c.Remedy = "bind the ClusterRole system:kubelet-api-admin to this user"
	case has("connection refused"):
		c.Remedy = "nothing listens at " + kubeletAddress(n) + ": wait for a new leader, or check config.kubelet.nodeIP"
	default:
		c.Remedy = "the API server cannot connect to " + kubeletAddress(n) + ": open the port in firewalls and " +
			"NetworkPolicies\nif the API server has no route to pods, set hostNetwork: true"
	}
	return c
}

func isInternalIP(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP }

func kubeletAddress(n *corev1.Node) string {
	host := n.Name
	if len(n.Status.Addresses) > 0 {
		host = n.Status.Addresses[0].Address
	}
	return net.JoinHostPort(host, strconv.Itoa(int(n.Status.DaemonEndpoints.KubeletEndpoint.Port)))
}

// certificateFix returns what a virtual node lacks for a trusted certificate, judging by its newest request.
func (k Kubectl) certificateFix(ctx context.Context, kube kubernetes.Interface, node string) string {
	var newest *certificatesv1.CertificateSigningRequest
	list, _ := kube.CertificatesV1().CertificateSigningRequests().List(ctx, metav1.ListOptions{}) // empty after an error
	for i, r := range list.Items {
		if r.Spec.Username == "system:node:"+node &&
			(newest == nil || !r.CreationTimestamp.Before(&newest.CreationTimestamp)) {
			newest = &list.Items[i]
		}
	}
	if newest == nil {
		return "set config.kubelet.serverTLSBootstrap: true and approveCertificates: true"
	}
	for _, c := range newest.Status.Conditions {
		if c.Type != certificatesv1.CertificateApproved {
			return fmt.Sprintf("the request %s is %s (%s): exempt virtual nodes in your approver, or change "+
				"config.kubelet.signerName", newest.Name, strings.ToLower(string(c.Type)), c.Message)
		}
	}
	switch {
	case len(newest.Status.Conditions) == 0:
		return fmt.Sprintf("nobody has approved the request %s: set approveCertificates: true\n"+
			"if it is set, run: kubectl -n %s logs deployment/%s-approver", newest.Name, k.Namespace, Name)
	case len(newest.Status.Certificate) == 0:
		return fmt.Sprintf("%s has not signed the request %s: set config.kubelet.signerName to a signer of your cluster",
			newest.Spec.SignerName, newest.Name)
	}
	return "it does not trust " + newest.Spec.SignerName + ": set config.kubelet.signerName to a signer that it trusts"
}
