package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/autoscale"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// autoscale checks a pool that an autoscaler grows and shrinks, and says what keeps each client.
func (d *Doctor) autoscale(ctx context.Context, r *report.Report, where string, vn config.VirtualNode, all []*api.Node) {
	if vn.Autoscale == nil {
		return
	}
	d.autoscalerPolicy(ctx, r, where)
	data, dataErr := d.data(ctx)
	for _, c := range all {
		q, stop := query(ctx, "")
		allocs, _, err := d.Nomad.Nodes().Allocations(c.ID, q)
		stop()
		if err := errors.Join(err, dataErr); err != nil {
			r.Add(report.Check{Where: "client " + c.Name, What: keptBy, Result: report.Unknown, Found: err.Error()})
			continue
		}
		allocs = slices.DeleteFunc(allocs, func(a *api.Allocation) bool {
			return a.ClientTerminalStatus() || a.ServerTerminalStatus() || a.Job == nil
		})
		volumes := data.On(c.ID, maps.Keys(c.HostVolumes))
		if c.Status != api.NodeStatusDown || len(volumes) > 0 {
			r.Add(checkKept(c, allocs, volumes), checkTemplate(c, allocs, vn.Autoscale))
		}
	}
	known := func(id string) bool { return slices.ContainsFunc(all, func(c *api.Node) bool { return c.ID == id }) }
	for _, id := range data.Forgotten(vn.Name, known) {
		r.Add(report.Check{Where: "client " + id, What: keptBy, Result: report.Warn,
			Found:  "PersistentVolume " + data.On(id, slices.Values([]string{}))[0].Name + ", but the pool has no such client",
			Breaks: "the pool does not shrink", Remedy: "start the machine, or see docs/runbooks/pool-cannot-shrink.md"})
	}
}

func (d *Doctor) data(ctx context.Context) (autoscale.Data, error) {
	if d.Kube == nil {
		return autoscale.Data{}, errors.New("the volumes are unknown without access to Kubernetes")
	}
	list, err := d.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	var volumes []*corev1.PersistentVolume
	for i := 0; err == nil && i < len(list.Items); i++ {
		volumes = append(volumes, &list.Items[i])
	}
	return autoscale.IndexData(d.Config.Site, volumes), err
}

var readsAllJobs = regexp.MustCompile(`(?m)^\s*namespace\s+"\*"\s*\{[^}]*"(read-job|read|write)"`)

// autoscalerPolicy checks the ACL policy of the Nomad Autoscaler. Only a management token can read it.
func (d *Doctor) autoscalerPolicy(ctx context.Context, r *report.Report, where string) {
	const name = "nomad-autoscaler"
	q, stop := query(ctx, "")
	defer stop()
	c := report.Check{Where: where, What: "ACL policy " + name, Result: report.Fail,
		Breaks: "the Autoscaler takes clients for empty if it cannot read their jobs, and removes them",
		Remedy: "nomad acl policy apply " + name + " deploy/autoscaler/acl.hcl"}
	switch policy, _, err := d.Nomad.ACLPolicies().Info(name, q); {
	case err != nil:
		c.Result, c.Found, c.Remedy = report.Unknown, err.Error(), "run nomad-kubelet doctor with a management token"
	case !readsAllJobs.MatchString(policy.Rules):
		c.Found = `no read-job in namespace "*"`
	default:
		c = report.Check{Where: where, What: c.What, Result: report.OK, Found: "reads all jobs"}
	}
	r.Add(c)
}

const keptBy = "kept by"

// checkKept lists why the autoscaler does not remove a client.
func checkKept(c *api.Node, allocs []*api.Allocation, volumes []*corev1.PersistentVolume) report.Check {
	var reasons []string
	var keeper, guard, movable bool
	for _, pv := range volumes {
		if ref := pv.Spec.ClaimRef; ref != nil && pv.Status.Phase == corev1.VolumeBound {
			reasons, movable = append(reasons, "claim "+ref.Namespace+"/"+ref.Name), movable || localpv.Client(pv) != ""
		} else {
			reasons = append(reasons, "PersistentVolume "+pv.Name)
		}
	}
	for _, a := range allocs {
		switch {
		case *a.Job.Type == api.JobTypeSystem:
			guard = guard || autoscale.IsKeeper(a.JobID)
		case strings.HasPrefix(a.JobID, "k8sx-"):
		case autoscale.IsKeeper(a.JobID):
			if keeper = true; len(volumes) == 0 {
				reasons = append(reasons, "job "+a.JobID+", until the agent finds no volume")
			}
		case strings.HasPrefix(a.JobID, "k8s-"):
			reasons = append(reasons, "pod "+*a.Job.Name)
		default:
			reasons = append(reasons, "job "+a.JobID)
		}
	}
	eligible := c.SchedulingEligibility == api.NodeSchedulingEligible
	if !eligible {
		reasons = append(reasons, "being ineligible")
	}
	const shown = 5
	if slices.Sort(reasons); len(reasons) > shown {
		reasons = append(reasons[:shown], fmt.Sprintf("and %d more", len(reasons)-shown))
	}
	check := report.Check{Where: "client " + c.Name, What: keptBy, Result: report.OK, Found: strings.Join(reasons, ", ")}
	if movable {
		check.Found += "; to free it: kubectl nomad volume move --from " + c.Name
		if name := site.Of(volumes[0].Labels); name != "" {
			check.Found += " --site " + string(name)
		}
	}
	switch {
	case c.Meta[autoscale.ChosenMeta] != "" || len(volumes) > 0 && autoscale.Chosen(c.LastDrain, c.Meta):
		check.Result, check.Breaks = report.Warn, "the Autoscaler waits to remove this client, and scales in neither direction"
		check.Remedy = "restart the Autoscaler first: docs/runbooks/client-chosen.md"
	case len(reasons) == 0:
		check.Found = "nothing: the autoscaler can remove it"
	case keeper && autoscale.Endless(c.DrainStrategy):
		check.Result, check.Breaks = report.Warn, "the drain of the client never ends"
		check.Remedy = "move the claims, give the drain a deadline, or run: nomad node drain -disable " + c.ID
	case len(volumes) > 0 && !eligible:
		check.Result, check.Breaks = report.Warn, "the pool does not shrink while a client with data is ineligible"
		check.Remedy = "nomad node eligibility -enable " + c.ID
	case len(volumes) > 0 && (!keeper || !guard):
		check.Result, check.Breaks = report.Warn, "a job that protects the data is missing, so the pool does not shrink"
		check.Remedy = "see why Nomad does not place it: nomad job status nomad-kubelet-keep-"
	}
	return check
}

// checkTemplate warns if a client has less room for pods than the configuration says.
func checkTemplate(c *api.Node, allocs []*api.Allocation, a *config.Autoscale) report.Check {
	check := report.Check{Where: "client " + c.Name, What: "room for pods", Result: report.Unknown}
	has, reserved := c.NodeResources, c.ReservedResources
	if has == nil || reserved == nil || has.Cpu.CpuShares == 0 {
		return check
	}
	mhz, mb := has.Cpu.CpuShares-int64(reserved.Cpu.CpuShares), has.Memory.MemoryMB-int64(reserved.Memory.MemoryMB)
	for _, alloc := range allocs {
		if *alloc.Job.Type == api.JobTypeSystem && !autoscale.IsKeeper(alloc.JobID) && alloc.AllocatedResources != nil {
			for _, task := range alloc.AllocatedResources.Tasks {
				mhz, mb = mhz-task.Cpu.CpuShares, mb-task.Memory.MemoryMB
			}
		}
	}
	milliCPU, want := mhz, a.Resources.Quantities()
	if cores := int64(has.Cpu.TotalCpuCores); cores > 0 {
		milliCPU = mhz * 1000 * cores / has.Cpu.CpuShares
	}
	check.Result, check.Found = report.OK, fmt.Sprintf("{cpu: %dm, memory: %dMi}", milliCPU, mb)
	if milliCPU < want.Cpu().MilliValue() || mb<<20 < want.Memory().Value() {
		check.Result, check.Breaks = report.Warn, "clients are started for pods that do not fit on them"
		check.Remedy = "lower autoscale.resources to " + check.Found
	}
	return check
}
