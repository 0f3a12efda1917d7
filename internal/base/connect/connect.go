// Package connect creates clients for Kubernetes, Nomad and Consul from the configuration
// and the environment.
package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/hashicorp/go-cleanhttp"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

const (
	// The limit on requests to the API server is high on purpose. It only guards against an endless loop in this
	// program. The API server protects itself from overload with API Priority and Fairness.
	kubeQPS   = 1000 // requests per second
	kubeBurst = 2000
	// nomadIdleConns is the number of idle connections to Nomad that are kept open.
	nomadIdleConns = 48
)

// Kubernetes returns the client configuration for the API server. It uses the
// kubeconfig at path, then $KUBECONFIG, then the in-cluster service account.
func Kubernetes(path, version string) (*rest.Config, error) {
	var c *rest.Config
	var err error
	if path != "" || os.Getenv(clientcmd.RecommendedConfigPathEnvVar) != "" {
		rules := clientcmd.NewDefaultClientConfigLoadingRules()
		rules.ExplicitPath = path
		c, err = clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, nil).ClientConfig()
	} else if c, err = rest.InClusterConfig(); errors.Is(err, rest.ErrNotInCluster) {
		return nil, errors.New("no API server: set --kubeconfig, KUBECONFIG or kubeconfig in the configuration, " +
			"or run inside the cluster")
	}
	if err != nil {
		return nil, fmt.Errorf("find the API server: %w", err)
	}
	c.QPS, c.Burst = kubeQPS, kubeBurst
	c.UserAgent = "nomad-kubelet/" + version
	c.ContentType = "application/vnd.kubernetes.protobuf"
	c.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	return c, nil
}

// NodeClients has a Kubernetes client for each virtual node, by name. Each client impersonates the kubelet of its
// node. So the API server lets it access only the node's pods, and the objects that these pods refer to.
type NodeClients map[string]kubernetes.Interface

// AsNodes returns clients that impersonate the kubelets of the nodes.
func AsNodes(c *rest.Config, nodes []config.VirtualNode) (clients NodeClients, err error) {
	clients = NodeClients{}
	for _, n := range nodes {
		for _, name := range n.NodeNames() {
			c := rest.CopyConfig(c)
			c.Impersonate = rest.ImpersonationConfig{UserName: "system:node:" + name, Groups: []string{"system:nodes"}}
			if clients[name], err = kubernetes.NewForConfig(c); err != nil {
				return nil, err
			}
		}
	}
	return clients, nil
}

// Evict evicts a pod of a virtual node through the Eviction API. It tries only once: client-go's own retries would
// block the caller while a PodDisruptionBudget refuses the eviction.
func (c NodeClients) Evict(ctx context.Context, pod *corev1.Pod) error {
	eviction := &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
		DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID)),
	}
	return c[pod.Spec.NodeName].PolicyV1().RESTClient().Post().AbsPath("/api/v1").Namespace(pod.Namespace).
		Resource("pods").Name(pod.Name).SubResource("eviction").Body(eviction).MaxRetries(0).Do(ctx).Error()
}

// Nomad returns a client for Nomad. Nomad's environment variables provide the settings that n leaves empty. The client
// reads the token and the certificates again when their files change. Without verified TLS, it connects only to the
// configured address. For Nomad's exec API, use [NomadForExec].
func Nomad(n config.Nomad) (*api.Client, error) { return newNomad(api.DefaultConfig(), n, true) }

// NomadForExec returns a client for Nomad's exec API. Unlike [Nomad], it reads the token and the certificates only
// once, so create a new client for each exec. This is a limit of Nomad's library.
func NomadForExec(n config.Nomad) (*api.Client, error) {
	return newNomad(api.DefaultConfig(), n, false)
}

// newNomad returns a client with the settings of n. c has the settings from the environment.
func newNomad(c *api.Config, n config.Nomad, reload bool) (*api.Client, error) {
	c.Address = cmp.Or(n.Address, c.Address)
	c.Region = cmp.Or(n.Region, c.Region)
	c.TLSConfig.CACert = cmp.Or(n.CAFile, c.TLSConfig.CACert)
	c.TLSConfig.ClientCert = cmp.Or(n.CertFile, c.TLSConfig.ClientCert)
	c.TLSConfig.ClientKey = cmp.Or(n.KeyFile, c.TLSConfig.ClientKey)
	c.TLSConfig.TLSServerName = cmp.Or(n.TLSServerName, c.TLSConfig.TLSServerName)
	ignoreEmpty(&c.TLSConfig.CACert, &c.TLSConfig.ClientCert, &c.TLSConfig.ClientKey)
	r := &reloader{
		files:  []string{n.TokenFile, c.TLSConfig.CACert, c.TLSConfig.ClientCert, c.TLSConfig.ClientKey},
		header: "X-Nomad-Token",
		load: func() (*http.Transport, string, error) {
			transport := cleanhttp.DefaultPooledTransport()
			transport.MaxIdleConnsPerHost, transport.DisableKeepAlives = nomadIdleConns, !reload
			// Without a CA of its own, any server with a public certificate for its address would pass.
			transport.Proxy = onlyTo(c.Address, !c.TLSConfig.Insecure && c.TLSConfig.CACert != "")
			transport.ForceAttemptHTTP2 = false // exec uses a WebSocket, which requires HTTP/1.1
			transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
			if err := api.ConfigureTLS(&http.Client{Transport: transport}, c.TLSConfig); err != nil {
				return nil, "", fmt.Errorf("TLS for Nomad: %w", err)
			}
			token, err := readToken("nomad.tokenFile", n.TokenFile)
			return transport, token, err
		},
	}
	transport, token, err := r.current()
	if err != nil {
		return nil, err
	}
	c.SecretID = cmp.Or(token, c.SecretID)
	c.HttpClient = &http.Client{Transport: transport}
	if reload {
		c.HttpClient.Transport = r
	}
	client, err := api.NewClient(c)
	if err != nil {
		return nil, fmt.Errorf("connect to Nomad %s: %w", c.Address, err)
	}
	return client, nil
}

// ignoreEmpty sets each path to "" if its file is empty. Our Secrets and Nomad templates always create the TLS files,
// and leave the unused files empty.
func ignoreEmpty(paths ...*string) {
	for _, path := range paths {
		if info, err := os.Stat(*path); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
			*path = ""
		}
	}
}

// Status returns the HTTP status of an error response from Nomad, or 0 for other errors.
func Status(err error) int {
	response, _ := errors.AsType[api.UnexpectedResponseError](err)
	return response.StatusCode()
}

// NotFound reports whether Nomad answered that an object does not exist.
func NotFound(err error) bool { return Status(err) == http.StatusNotFound }

// Denied reports whether Nomad rejected a request because the token is missing or has too few permissions.
func Denied(err error) bool {
	return Status(err) == http.StatusForbidden || Status(err) == http.StatusUnauthorized
}

// NomadVersion returns the lowest version of the live Nomad servers in the current region.
func NomadVersion(ctx context.Context, client *api.Client) (string, error) {
	members, err := client.Agent().MembersOpts((&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return "", fmt.Errorf("list Nomad's servers: %w", err)
	}
	version := ""
	for _, m := range members.Members {
		if m.Status == "alive" && m.Tags["region"] == members.ServerRegion {
			version = versions.Lowest(version, m.Tags["build"])
		}
	}
	return version, nil
}
