package doctor

import (
	"context"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
)

// sharedDrivers checks the CSIDriver object of each driver in hostAccess.
func (d *Doctor) sharedDrivers(ctx context.Context, r *report.Report) {
	var all sharedvolume.Access
	for _, n := range d.Config.VirtualNodes {
		all.CSIDrivers = append(all.CSIDrivers, n.HostAccess.CSIDrivers...)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(all.CSIDrivers))) {
		check := report.Check{Where: atKubernetes, What: "CSIDriver " + name, Result: report.Warn,
			Breaks: "pods with its volumes cannot run on Nomad",
			Remedy: "install the driver without an attach step, or remove it from hostAccess.csiDrivers"}
		driver, err := d.Kube.StorageV1().CSIDrivers().Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			err = all.Provisioner(name, nil, &driver.Spec)
		} else if !apierrors.IsNotFound(err) {
			check.Result, check.Remedy = report.Unknown, installChart
		}
		if err == nil {
			r.OK(check.Where, check.What, "needs no attach step")
			continue
		}
		check.Found = err.Error()
		r.Add(check)
	}
}

// sharedMounts checks that a client can mount what hostAccess allows.
func sharedMounts(r *report.Report, where string, c poolClient) {
	check := func(driver, what, remedy string) {
		if slices.Contains(strings.Split(c.node.Meta[podmount.Meta], ","), driver) {
			r.OK(where, what, "available")
			return
		}
		r.Add(report.Check{Where: where, What: what, Result: report.Warn, Found: "not reported by the agent",
			Breaks: "this client gets no pods with such volumes",
			Remedy: remedy + "; upgrade an old client with nomad-kubelet client-setup (docs/storage/shared.md)"})
	}
	if len(c.vn.HostAccess.NFSServers) > 0 {
		check(podmount.NFSDriver, "mount.nfs", "install nfs-common or nfs-utils")
	}
	for _, driver := range c.vn.HostAccess.CSIDrivers {
		check(driver, "CSI plugin "+driver, "run its node plugin on "+podmount.Socket(driver))
	}
}
