package install

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Clusters holds an administrator's API clients for Kubernetes and Nomad.
type Clusters struct {
	// APIServer is the URL of the Kubernetes API server.
	APIServer string
	// Nomad is an API client with a management token.
	Nomad *api.Client
	// Warnings are the problems that [Clusters.Setup] has found, and that do not prevent the installation.
	Warnings []string

	kubectl Kubectl
	kube    kubernetes.Interface
	// id is the cluster ID without the site. It comes from Kubernetes, until useClusterID has seen the values file.
	id string
	// version is the version of the API server, such as v1.37.2-eks-1.
	version string
	// loss is the warning that the chart would stop or abandon pods, if there is one.
	loss    string
	changes changeCheck
	jobs    systemJobs
	// widePolicy is set if the plan cannot narrow the policy of the clients yet.
	widePolicy *clientPolicy
}

// Connect connects to Kubernetes and Nomad, and checks their versions and the Nomad token. Nomad's address and token
// come from Nomad's environment variables. Each error names the wrong value and the fix.
func Connect(ctx context.Context, k Kubectl) (_ *Clusters, err error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	c := &Clusters{kubectl: k}
	if strings.Contains(os.Getenv("NOMAD_ADDR"), "@") {
		return nil, errors.New("NOMAD_ADDR has a user or password, which would appear in a ConfigMap: remove it")
	}
	if c.Nomad, err = connect.Nomad(config.Nomad{}); err != nil {
		return nil, fmt.Errorf("%w: check NOMAD_ADDR, NOMAD_CACERT, NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY", err)
	}
	if err := c.checkNomad(ctx); err != nil {
		return nil, fmt.Errorf("nomad at %s: %w", c.Nomad.Address(), err)
	}
	if c.kube, c.APIServer, err = k.Client(); err != nil {
		return nil, err
	}
	info, err := c.kube.Discovery().ServerVersion()
	if err != nil {
		return nil, fmt.Errorf("%w: check KUBECONFIG and --context", err)
	}
	const oldest = versions.OldestKubernetes
	if v, err := utilversion.Parse(info.GitVersion); err == nil && v.LessThan(utilversion.MustParse(oldest)) {
		return nil, fmt.Errorf("the API server %s has version %s: upgrade it to %s", c.APIServer, v, oldest)
	}
	c.version = info.GitVersion
	c.id, err = connect.ClusterID(ctx, c.kube, hclog.NewNullLogger())
	return c, err
}

func (c *Clusters) checkNomad(ctx context.Context) error {
	if _, err := c.Nomad.Raw().Query("/v1/status/leader", new(string), query(ctx, "")); connectionFix(err) != "" {
		return fmt.Errorf("%w: %s", err, connectionFix(err))
	}
	token, _, err := c.Nomad.ACLTokens().Self(query(ctx, ""))
	switch {
	case err != nil && strings.Contains(err.Error(), "ACL support disabled"),
		err == nil && token.Name == "ACLs disabled token":
		return errors.New("ACLs are off, so everybody could read the Secrets of pods: set acl { enabled = true }")
	case err != nil:
		return fmt.Errorf("%w: set NOMAD_TOKEN to a management token", err)
	case token.Type != "management":
		return fmt.Errorf("the token %q has too few permissions: set NOMAD_TOKEN to a management token", token.Name)
	}
	version, err := connect.NomadVersion(ctx, c.Nomad)
	if version != "" && translate.OlderNomad(version, translate.OldestNomad) {
		return fmt.Errorf("version %s is too old: upgrade Nomad to %s or later", version, translate.OldestNomad)
	}
	return err
}

// connectionFix returns the likely fix for a connection error. It returns "" for other errors.
func connectionFix(err error) string {
	var response api.UnexpectedResponseError
	var network *net.OpError
	switch {
	case err == nil, errors.As(err, &response) && response.StatusCode() != http.StatusBadRequest:
		return ""
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Sprintf("set NOMAD_CACERT to the CA of Nomad (it is %q)", os.Getenv("NOMAD_CACERT"))
	case errors.As(err, new(x509.HostnameError)):
		return "set NOMAD_TLS_SERVER_NAME, for example to server.global.nomad"
	case errors.As(err, &network) && network.Op != "dial":
		return "set NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY to a certificate from the CA of Nomad"
	}
	return "check the scheme, host and port in NOMAD_ADDR"
}

// binding returns the chart's ClusterRoleBinding, or nil. It fails if the chart is not in the namespace that the user
// has selected.
func (c *Clusters) binding(ctx context.Context) (*rbacv1.ClusterRoleBinding, error) {
	// Read the chart's namespace from the ClusterRoleBinding, which only an administrator can create. A search for the
	// Deployment would be unsafe: any user could create a fake one to receive the Nomad token.
	binding, err := c.kube.RbacV1().ClusterRoleBindings().Get(ctx, c.kubectl.site.Object(Name), metav1.GetOptions{})
	if ok, err := exists(err); !ok || len(binding.Subjects) == 0 {
		return nil, err
	}
	if ns := binding.Subjects[0].Namespace; ns != c.kubectl.Namespace {
		return nil, fmt.Errorf("nomad-kubelet is not in namespace %s: add -n %s", c.kubectl.Namespace, ns)
	}
	return binding, nil
}

// releaseAnnotation has the name of the Helm release that owns an object.
const releaseAnnotation = "meta.helm.sh/release-name"

// hasChart reports whether the chart's Deployment exists, or a Helm release that has lost it.
func (c *Clusters) hasChart(ctx context.Context) (bool, error) {
	if binding, err := c.binding(ctx); binding == nil || binding.Annotations[releaseAnnotation] != "" {
		return binding != nil, err
	}
	d, err := c.deployment(ctx)
	return d != nil, err
}

// deployment returns the chart's Deployment, or nil. It fails like [Clusters.binding].
func (c *Clusters) deployment(ctx context.Context) (*appsv1.Deployment, error) {
	if binding, err := c.binding(ctx); binding == nil {
		return nil, err
	}
	d, err := c.kube.AppsV1().Deployments(c.kubectl.Namespace).Get(ctx, Name, metav1.GetOptions{})
	if ok, err := exists(err); !ok {
		return nil, err
	}
	return d, nil
}

// aclName returns the name of the Nomad policy and its tokens. Each release has a separate policy.
func (c *Clusters) aclName() string { return c.kubectl.site.Object(Name + "-" + c.id) }

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

func write(ctx context.Context, namespace string) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
}

// exists interprets the error from reading a Kubernetes or Nomad object. It returns true if err is nil, and false if
// err means "not found". It returns any other error unchanged.
func exists(err error) (bool, error) {
	if apierrors.IsNotFound(err) || connect.NotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// errorOf returns only the error of a call that has two results.
func errorOf[T any](_ T, err error) error { return err }
