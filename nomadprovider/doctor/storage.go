package doctor

import (
	"context"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// storage checks the CSIDriver and StorageClass that claims need.
func (d *Doctor) storage(ctx context.Context, r *report.Report) {
	const remedy = installChart
	what := "CSIDriver " + translate.CSIDriverHostVolume
	_, err := d.Kube.StorageV1().CSIDrivers().Get(ctx, translate.CSIDriverHostVolume, metav1.GetOptions{})
	switch {
	case err == nil:
		r.OK(atKubernetes, what, "exists")
	case d.Config.Site != "": // its chart has none
	case apierrors.IsNotFound(err):
		r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Warn, Found: "does not exist",
			Breaks: "Kubernetes may wait for Nomad's host volumes to be attached", Remedy: remedy})
	default:
		r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Unknown, Found: err.Error(), Remedy: remedy})
	}
	if d.Config.Volumes.NoProvisioning {
		r.OK(atKubernetes, "StorageClass", "not needed, because volumes.noProvisioning is set")
		return
	}
	classes, err := d.Kube.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		r.Add(report.Check{Where: atKubernetes, What: "StorageClass", Result: report.Unknown,
			Found: err.Error(), Remedy: remedy})
		return
	}
	var names []string
	for _, c := range classes.Items {
		if c.Provisioner == d.Config.Site.Provisioner() {
			names = append(names, c.Name)
		}
	}
	if len(names) == 0 {
		r.Add(report.Check{Where: atKubernetes, What: "StorageClass", Result: report.Warn,
			Found:  "none with provisioner " + d.Config.Site.Provisioner(),
			Breaks: "claims get no volumes on Nomad clients", Remedy: remedy})
		return
	}
	r.OK(atKubernetes, "StorageClass", strings.Join(names, ", "))
}
