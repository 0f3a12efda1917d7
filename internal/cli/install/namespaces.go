package install

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var labelled = metav1.ListOptions{
	LabelSelector: offload.LabelRun + "," + offload.LabelRun + "!=" + string(offload.Never),
	FieldSelector: "status.phase=Active",
}

// planWebhookRemoval must come before the drain. Otherwise, the replacements of the pods could run nowhere.
func (c *Clusters) planWebhookRemoval(ctx context.Context, p *Plan) error {
	namespaces, err := c.kube.CoreV1().Namespaces().List(ctx, labelled)
	if err != nil {
		return err
	}
	before := len(*p)
	own := c.kubectl.site
	if err := c.planDelete(ctx, p, "mutatingwebhookconfiguration/"+own.Object(offload.Configuration)); len(*p) == before {
		return err
	}
	for _, ns := range namespaces.Items {
		if site.Of(ns.Labels) != own {
			continue
		}
		effect := "New pods of namespace %s then run on the regular nodes.\n"
		if offload.Mode(ns.Labels[offload.LabelRun]) == offload.Sandbox {
			effect = "After helm uninstall, nothing gives gVisor to new workloads of namespace %s.\n"
		}
		(*p)[before].Reason += fmt.Sprintf(effect, ns.Name)
	}
	return nil
}

// namespaces checks the namespaces whose pods must run on Nomad.
func (k Kubectl) namespaces(ctx context.Context, nodes []corev1.Node) (checks []report.Check) {
	var list *corev1.NamespaceList
	kube, _, err := k.Client()
	if err == nil {
		list, err = kube.CoreV1().Namespaces().List(ctx, labelled)
	}
	if err != nil {
		return []report.Check{{Where: Name, What: "labelled namespaces", Result: report.Unknown, Found: err.Error()}}
	}
	called := false
	for _, ns := range list.Items {
		c := report.Check{Where: Name, What: "namespace " + ns.Name, Result: report.Warn}
		switch mode := offload.Mode(ns.Labels[offload.LabelRun]); {
		case mode != offload.Always && mode != offload.Sandbox:
			c.Found, c.Remedy = fmt.Sprintf("%s=%s has no effect", offload.LabelRun, mode), "use always or sandbox"
		case strings.HasPrefix(ns.Name, "kube-") || ns.Name == k.Namespace:
			c.Found, c.Remedy = offload.LabelRun+" has no effect in this namespace", "remove the label"
		case site.Of(ns.Labels) != k.site:
			if !apierrors.IsNotFound(errorOf(findWebhook(ctx, kube, site.Of(ns.Labels)))) {
				continue
			}
			c.Found, c.Remedy = site.Of(ns.Labels).Release()+" is not installed", "correct the label "+site.Label
		default:
			if !called {
				webhook, deleted := k.callWebhook(ctx, kube, ns.Name)
				if deleted {
					continue
				}
				checks, called = append(checks, webhook), true
			}
			c.Result, c.Found, c.Remedy = k.inspectNamespace(ctx, kube, &ns, nodes)
		}
		c.Namespaces = &report.ByNamespace{ns.Name: c.Found}
		checks = append(checks, c)
	}
	return checks
}

func findWebhook(
	ctx context.Context, kube kubernetes.Interface, of site.Name,
) (*registrationv1.MutatingWebhookConfiguration, error) {
	return kube.AdmissionregistrationV1().MutatingWebhookConfigurations().
		Get(ctx, of.Object(offload.Configuration), metav1.GetOptions{})
}

// findPolicies returns an error if a policy is missing that refuses pods for the webhook.
func (k Kubectl) findPolicies(
	ctx context.Context, kube kubernetes.Interface, webhook *registrationv1.MutatingWebhookConfiguration,
) (err error) {
	api := kube.AdmissionregistrationV1()
	for _, mode := range []offload.Mode{offload.Always, offload.Sandbox} {
		if name := offload.Policy(webhook, mode); name != "" {
			name = k.site.Object(name)
			err = cmp.Or(err, errorOf(api.ValidatingAdmissionPolicies().Get(ctx, name, metav1.GetOptions{})),
				errorOf(api.ValidatingAdmissionPolicyBindings().Get(ctx, name, metav1.GetOptions{})))
		}
	}
	return err
}

// callWebhook makes the API server call the webhook, with the dry run of a claim. That is impossible if the namespace
// has been deleted meanwhile.
func (k Kubectl) callWebhook(
	ctx context.Context, kube kubernetes.Interface, namespace string,
) (_ report.Check, deleted bool) {
	webhook, err := findWebhook(ctx, kube, k.site)
	if err == nil {
		err = k.findPolicies(ctx, kube, webhook)
	}
	if apierrors.IsNotFound(err) {
		return check(Name, "webhook", "", err, "upgrade the Helm chart"), false
	}
	_, err = kube.CoreV1().PersistentVolumeClaims(namespace).Create(ctx, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "status-"},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			},
		},
	}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return report.Check{}, true
	}
	if err != nil && !apierrors.IsInternalError(err) { // for example a quota
		return report.Check{Where: Name, What: "webhook", Result: report.Unknown, Found: err.Error()}, false
	}
	return check(Name, "webhook", "the API server reaches it", err,
		"open the port of the webhook for the API server (docs/install/platforms.md#ports), or set hostNetwork: true"), false
}

// inspectNamespace lists the pods and claims that the label has not changed, because they are older.
func (k Kubectl) inspectNamespace(
	ctx context.Context, kube kubernetes.Interface, ns *corev1.Namespace, nodes []corev1.Node,
) (result report.Result, found, remedy string) {
	chosen, mode := ns.Labels[offload.LabelNode], offload.Mode(ns.Labels[offload.LabelRun])
	installed, accessErr := k.installed(ctx)
	if dev, found := k.devCluster(); found && apierrors.IsNotFound(accessErr) {
		if installed, accessErr = dev.config(ctx); accessErr != nil {
			return report.Unknown, accessErr.Error(), ""
		}
	}
	scales := func(n config.VirtualNode) bool { return n.Name == chosen && n.Autoscale != nil }
	if chosen != "" && !slices.ContainsFunc(installed.VirtualNodes, scales) &&
		!slices.ContainsFunc(nodes, func(n corev1.Node) bool { return n.Labels[nodelabels.VirtualNode] == chosen }) {
		return report.Warn, "virtual node " + chosen + " has no Node", "correct the label " + offload.LabelNode
	}
	pods, podsErr := kube.CoreV1().Pods(ns.Name).List(ctx,
		metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!="})
	claims, claimsErr := kube.CoreV1().PersistentVolumeClaims(ns.Name).List(ctx, metav1.ListOptions{})
	access := append(installed.HostAccess(chosen), translate.HostAccess{})
	if err := cmp.Or(podsErr, claimsErr, accessErr); err != nil {
		return report.Unknown, err.Error(), ""
	}
	exempt := func(o metav1.Object) bool {
		owner := metav1.GetControllerOf(o)
		return mode == offload.Always &&
			(offload.Mode(o.GetLabels()[offload.LabelRun]) == offload.Never || owner != nil && owner.Kind == "DaemonSet")
	}
	var others []string
	for _, p := range pods.Items {
		onNomad := slices.ContainsFunc(nodes, func(n corev1.Node) bool { return n.Name == p.Spec.NodeName })
		if !exempt(&p) && (!onNomad || mode == offload.Sandbox && p.Spec.NodeSelector[nodelabels.Sandbox] != "true") {
			others = append(others, "pod "+p.Name)
		}
	}
	for _, c := range claims.Items {
		s, err := claimcheck.Reader{Kube: kube}.Read(ctx, &c)
		if err == nil && !exempt(&c) &&
			(s.Kind() == claimcheck.HostPath || s.Judge(installed.Site, access...).Unmountable != nil) {
			others = append(others, "claim "+c.Name)
		}
	}
	if len(others) == 0 {
		return report.OK, "run=" + string(mode), ""
	}
	return report.Warn, fmt.Sprintf("run=%s does not apply to %.600s", mode, strings.Join(others, ", ")),
		"copy the data of the claims to new ones, and then recreate the pods"
}
