package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	authzv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

const (
	atKubernetes = "kubernetes"
	installChart = "install or upgrade the Helm chart (docs/install/gitops.md)"
)

func (d *Doctor) kubernetes(ctx context.Context, r *report.Report) {
	if d.Kube == nil {
		d.noAPIServer(r, d.KubeErr)
		return
	}
	v, err := d.Kube.Discovery().ServerVersion()
	if err != nil {
		d.noAPIServer(r, err)
		return
	}
	r.Add(skew(versions.Kubelet("", ""), v.GitVersion))
	d.permissions(ctx, r, "permissions", slices.Concat(permissions, d.configuredPermissions()))
	d.foreignTaints(ctx, r)
	d.daemonSets(ctx, r)
	d.burst(ctx, r)
	d.webhook(ctx, r)
	d.topologySpread(ctx, r)
	d.runtimeClasses(ctx, r)
	d.storage(ctx, r)
	d.sharedDrivers(ctx, r)
}

func (d *Doctor) noAPIServer(r *report.Report, err error) {
	found := "not configured"
	if err != nil {
		found = err.Error()
	}
	r.Add(report.Check{Where: atKubernetes, What: "API server", Result: report.Fail, Found: found,
		Breaks: "nomad-kubelet cannot register its nodes",
		Remedy: "set KUBECONFIG, or kubeconfig in the configuration; test it with: kubectl version"})
}

// skew checks the API server's version. Kubernetes allows an API server to be up to three minor versions newer than a
// kubelet.
func skew(kubelet, server string) report.Check {
	c := report.Check{Where: atKubernetes, What: "API server", Result: report.OK, Found: server}
	v, err := utilversion.ParseMajorMinor(server)
	if err != nil {
		c.Result, c.Found = report.Unknown, fmt.Sprintf("cannot compare version %q with %s", server, kubelet)
		c.Breaks, c.Remedy = "the API server may not support nomad-kubelet", "kubectl version"
		return c
	}
	newest := utilversion.MustParseMajorMinor(kubelet).AddMinor(3)
	if v.LessThan(utilversion.MustParse(versions.OldestKubernetes)) || v.GreaterThan(newest) {
		c.Result = report.Warn
		c.Breaks = fmt.Sprintf("this nomad-kubelet supports only API servers %s to %s", versions.OldestKubernetes, newest)
		c.Remedy = "install a release of nomad-kubelet for Kubernetes " + v.String()
	}
	return c
}

// permissions checks whether the current account has each permission that
// nomad-kubelet needs.
func (d *Doctor) permissions(ctx context.Context, r *report.Report, title string, list []permission) {
	granted := 0
	for _, p := range list {
		if p.perSite && p.name != "" {
			p.name = d.Config.Site.Object(p.name)
		} else if p.perSite {
			p.namespace = d.Config.Site.Object(p.namespace)
		}
		var denied []string
		var failed error
		for _, verb := range p.verbs {
			ok, err := d.may(ctx, p, verb)
			switch {
			case err != nil:
				failed = err
			case !ok:
				denied = append(denied, verb)
			}
		}
		what := "may " + strings.Join(p.verbs, ", ") + " " + p.String()
		switch {
		case failed != nil:
			r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Unknown,
				Found: failed.Error(), Breaks: p.breaks,
				Remedy: "kubectl auth can-i --list --as system:serviceaccount:NAMESPACE:nomad-kubelet"})
		case len(denied) > 0:
			res := report.Warn
			if p.vital {
				res = report.Fail
			}
			r.Add(report.Check{Where: atKubernetes, What: what, Result: res,
				Found: "denied: " + strings.Join(denied, ", "), Breaks: p.breaks, Remedy: installChart})
		default:
			granted++
		}
	}
	if granted == len(list) {
		r.OK(atKubernetes, title, "this account has all permissions that nomad-kubelet needs")
	}
}

func (p permission) String() string {
	s := p.resource
	if p.sub != "" {
		s += "/" + p.sub
	}
	if p.name != "" {
		s += " " + p.name
	}
	if p.namespace != "" {
		s += " in " + p.namespace
	}
	return s
}

func (d *Doctor) may(ctx context.Context, p permission, verb string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	review, err := d.Kube.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authzv1.SelfSubjectAccessReview{
		Spec: authzv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authzv1.ResourceAttributes{
			Namespace: p.namespace, Verb: verb, Group: p.group, Resource: p.resource, Subresource: p.sub, Name: p.name,
		}},
	}, metav1.CreateOptions{})
	if err != nil {
		return false, fmt.Errorf("check the permission: %w", err)
	}
	return review.Status.Allowed, nil
}

// runtimeClasses checks that each configured RuntimeClass exists.
func (d *Doctor) runtimeClasses(ctx context.Context, r *report.Report) {
	replacedSandbox(r, d.Config.VirtualNodes)
	d.classSelectors(ctx, r)
	names := map[string]bool{}
	for _, n := range d.Config.VirtualNodes {
		for class := range n.Runtimes {
			if class != "" && (d.Config.Site == "" || !slices.Contains(config.ChartClasses, class)) {
				names[class] = true
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		what := "RuntimeClass " + name
		_, err := d.Kube.NodeV1().RuntimeClasses().Get(ctx, name, metav1.GetOptions{})
		switch {
		case err == nil:
			r.OK(atKubernetes, what, "exists")
		case apierrors.IsNotFound(err):
			r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Warn, Found: "does not exist",
				Breaks: "pods with runtimeClassName " + name + " are rejected by the API server",
				Remedy: "create the RuntimeClass; the Helm chart has only nomad-vm, nomad-vm-pod and nomad-sandbox"})
		default:
			r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Unknown, Found: err.Error(),
				Breaks: "pods with runtimeClassName " + name + " may be rejected by the API server",
				Remedy: "kubectl get runtimeclass " + name})
		}
	}
}
