package install

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// helm runs the user's Helm for one release.
type helm struct {
	kubectl     Kubectl
	name, chart string
}

// release is a row of helm list.
type release struct {
	Revision, Status string
	// Chart has the name and the version.
	Chart string
}

func (h helm) run(ctx context.Context, stdin []byte, args ...string) ([]byte, error) {
	k := h.kubectl
	args = append(args, "--namespace="+k.Namespace, "--kubeconfig="+k.Kubeconfig, "--kube-context="+k.Context)
	cmd := exec.CommandContext(ctx, "helm", args...)
	cmd.Stdin = bytes.NewReader(stdin)
	// With these variables, Helm could use another cluster or user than kubectl.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "HELM_KUBE") })
	out, err := output(cmd, "helm "+args[0])
	if errors.Is(err, exec.ErrNotFound) {
		err = errors.New("helm is not in PATH: install Helm 3 or 4")
	}
	return out, err
}

// release returns the latest revision, or nil.
func (h helm) release(ctx context.Context) (*release, error) {
	out, err := h.run(ctx, nil, "list", "--output=json", "--filter=^"+regexp.QuoteMeta(h.name)+"$",
		"--deployed", "--failed", "--pending", "--uninstalling")
	if err != nil {
		return nil, err
	}
	var all []release
	if err := json.Unmarshal(out, &all); err != nil || len(all) == 0 {
		return nil, err
	}
	return &all[0], nil
}

// chartVersion returns the chart's name and version as helm list prints them, and the version of nomad-kubelet.
func (h helm) chartVersion(ctx context.Context) (chart, app string, err error) {
	out, err := h.run(ctx, nil, "show", "chart", h.chart)
	if err != nil {
		return "", "", fmt.Errorf("%w: set --chart to the chart.tgz of the release", err)
	}
	var meta struct{ Name, Version, AppVersion string }
	err = yaml.Unmarshal(out, &meta)
	if err == nil && meta.Name != Name {
		err = fmt.Errorf("--chart: %s is the chart %s: set it to the chart.tgz of the release", h.chart, meta.Name)
	}
	return meta.Name + "-" + meta.Version, meta.AppVersion, err
}

// findRelease returns the Helm release of the installation, which need not exist yet.
func (c *Clusters) findRelease(ctx context.Context, chart string) (helm, error) {
	h := helm{kubectl: c.kubectl, name: Name, chart: chart}
	binding, err := c.kube.RbacV1().ClusterRoleBindings().Get(ctx, c.kubectl.site.Object(Name), metav1.GetOptions{})
	if found, err := exists(err); !found {
		return h, err
	}
	if h.name = binding.Annotations[releaseAnnotation]; h.name == "" {
		return h, errors.New("nomad-kubelet is installed, but not as a Helm release: " +
			"run nomad-setup, and apply the chart as you did before")
	}
	return h, nil
}

// planChart adds the steps that give the release this chart and these values. running is false without a Deployment.
func (h helm) planChart(ctx context.Context, p *Plan, v *values, chart string, running bool) error {
	old, err := h.release(ctx)
	if err != nil {
		return err
	}
	step := func(action, reason string, args ...string) {
		p.add(action, reason, func() error { return errorOf(h.run(ctx, v.text, args...)) })
	}
	target := "Helm release " + h.kubectl.Namespace + "/" + h.name
	upgrade := []string{"upgrade", "--install", h.name, h.chart, "--values=-"}
	if old == nil {
		step("install "+target, "It has the chart "+chart+", and the values of "+v.path, upgrade...)
		return nil
	}
	out, err := h.run(ctx, nil, "get", "values", h.name, "--output=json")
	if err != nil {
		return err
	}
	before, err := decodeTree(out)
	if err != nil {
		return err
	}
	after, _ := decodeTree(v.text) // parseValues has decoded it
	var reasons []string
	if old.Chart != chart {
		reasons = append(reasons, "The chart changes from "+old.Chart+" to "+chart)
	}
	if lines := changedValues(before, after); len(lines) > 0 {
		reasons = append(reasons, v.path+" changes these values:\n    "+strings.Join(lines, "\n    "))
	}
	switch {
	case old.Status == "uninstalling":
		return fmt.Errorf("%s is half removed: run helm uninstall %s -n %s", target, h.name, h.kubectl.Namespace)
	case strings.HasPrefix(old.Status, "pending-"):
		// Helm refuses to upgrade a pending release. A rollback to the pending revision applies just that one.
		step("finish revision "+old.Revision+" of "+target,
			"Helm was interrupted, unless it still runs elsewhere.", "rollback", h.name, old.Revision)
	case old.Status != "deployed":
		reasons = append(reasons, "Revision "+old.Revision+" has failed.")
	case !running:
		reasons = append(reasons, "Its Deployment is missing.")
	}
	if len(reasons) > 0 {
		step("upgrade "+target, strings.Join(reasons, "\n"), upgrade...)
	}
	return nil
}
