package devcluster

import (
	"context"
	_ "embed"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

//go:embed metricsserver.yaml
var metricsServerManifests string

// StartMetricsServer starts metrics-server, and waits until it has metrics of the virtual node. Do not use this method
// with an external Kubernetes or an external Nomad.
func (c *Cluster) StartMetricsServer(ctx context.Context) error {
	// Use the address of the pods' bridge, because Kubernetes rejects loopback addresses in endpoints. Only this
	// machine and its pods can reach that address.
	values := strings.NewReplacer("ADDRESS", c.nodeIP(), "PORT", strconv.Itoa(c.Ports.MetricsServer))
	if err := c.apply(ctx, "metricsserver.yaml", values.Replace(metricsServerManifests)); err != nil {
		return err
	}
	if err := c.writeAccountKubeconfig(ctx, c.metricsServerKubeconfig(), "metrics-server"); err != nil {
		return err
	}
	return c.Start(ctx, MetricsServer)
}

func (c *Cluster) metricsServerKubeconfig() string { return c.pki().path("metrics-server.kubeconfig") }

// writeAccountKubeconfig writes a kubeconfig with a token of a service account in
// kube-system.
func (c *Cluster) writeAccountKubeconfig(ctx context.Context, file, account string) error {
	client, err := c.kubernetes()
	if err != nil {
		return err
	}
	accounts := client.CoreV1().ServiceAccounts(metav1.NamespaceSystem)
	token, err := accounts.CreateToken(ctx, account, &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(24 * 60 * 60))},
	}, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("create a token of service account %s: %w", account, err)
	}
	kc := clientcmdapi.NewConfig()
	kc.Clusters["dev"] = &clientcmdapi.Cluster{Server: c.apiServerURL(), CertificateAuthority: c.pki().path("ca.crt")}
	kc.AuthInfos[account] = &clientcmdapi.AuthInfo{Token: token.Status.Token}
	kc.Contexts["dev"] = &clientcmdapi.Context{Cluster: "dev", AuthInfo: account}
	kc.CurrentContext = "dev"
	return clientcmd.WriteToFile(*kc, file)
}

func (c *Cluster) metricsServerCommand() (command, error) {
	path, err := c.find("metrics-server")
	if err != nil {
		return command{}, err
	}
	kc := c.metricsServerKubeconfig()
	return command{path: path, args: []string{
		"--kubeconfig=" + kc, "--authentication-kubeconfig=" + kc, "--authorization-kubeconfig=" + kc,
		"--bind-address=" + c.nodeIP(), "--secure-port=" + strconv.Itoa(c.Ports.MetricsServer),
		"--cert-dir=" + filepath.Join(c.opts.Dir, "metrics-server"),
		"--kubelet-preferred-address-types=InternalIP", "--kubelet-use-node-status-port",
		// Do not verify kubelet certificates, because virtual nodes have self-signed ones.
		"--kubelet-insecure-tls",
		// metrics-server accepts no resolution below 10s.
		"--metric-resolution=10s", "--kubelet-request-timeout=9s",
	}}, nil
}

// metricsServerReady checks that the API server has metrics of the virtual node.
func (c *Cluster) metricsServerReady(ctx context.Context) error {
	client, err := c.kubernetes()
	if err != nil {
		return err
	}
	metrics := client.Discovery().RESTClient().Get().AbsPath("/apis/metrics.k8s.io/v1beta1/nodes", c.firstNode())
	return metrics.Do(ctx).Error()
}
