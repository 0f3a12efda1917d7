package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/autoscale"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/accelerator"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Down stops all components and removes everything that the cluster created, except the
// cache and the logs. It also works if the start failed or processes were killed. It
// continues after errors, and returns all of them.
func (c *Cluster) Down(ctx context.Context) error {
	start := time.Now()
	var errs []error
	try := func(err error) {
		if err != nil {
			errs = append(errs, err)
		}
	}
	allocations := c.Allocations()
	try(c.stopComponent(ctx, Kubelet))
	try(c.stopComponent(ctx, NomadKubelet))
	if c.opts.Clients > 0 {
		try(c.removeMachines(ctx))
	} else if !c.opts.NoNomad {
		try(c.stopJobs(ctx))
	}
	// Keep the state if the user's Nomad, Docker or Kubernetes still has our changes, so that Down can be repeated.
	undo := errors.Join(c.restoreUserNomad(ctx), c.restoreUserDocker(ctx), c.restoreUserKubernetes(ctx))
	try(undo)
	if c.ownNomad() {
		try(c.stopNomad(ctx))
		try(c.removeContainers(ctx))
	}
	if c.services {
		try(c.Kill(ctx, APIServer)) // after SIGTERM, it would wait for the watches of killed machines and pods
	}
	for _, name := range slices.Backward(components) {
		try(c.stopComponent(ctx, name))
	}
	c.killLeftovers(ctx)
	try(c.clearServices(ctx))
	if c.ownNomad() {
		try(c.clearNetwork())
	} else {
		try(c.deleteBridge(c.bridge()))
	}
	try(c.clearPodNetwork(ctx))
	try(c.clearMounts())
	if c.ownNomad() {
		c.clearSandboxes(allocations)
	}
	try(c.clearOnPremNode())
	try(c.fence().remove())
	if c.ownNomad() {
		c.clearShared()
	}
	if undo == nil {
		try(c.clearFiles())
	}
	if len(errs) == 0 {
		c.printf("Stopped all components in %.1f s. The cache in %s and the logs in %s remain.",
			time.Since(start).Seconds(), c.opts.CacheDir, filepath.Join(c.opts.Dir, "logs"))
	}
	return errors.Join(errs...)
}

func (c *Cluster) stopComponent(ctx context.Context, name string) error {
	if !c.Running(name) {
		return nil
	}
	if err := c.Stop(ctx, name); err != nil {
		return err
	}
	c.printf("  stopped %s", name)
	return nil
}

// ownJobs returns the jobs to stop. If this package started Nomad, these are all jobs. In an external Nomad, they
// are only the jobs that this cluster has registered.
func (c *Cluster) ownJobs(client *api.Client) ([]*api.JobListStub, error) {
	jobs, _, err := client.Jobs().List(&api.QueryOptions{Namespace: "*"})
	if err != nil || c.ownNomad() {
		return jobs, err
	}
	return slices.DeleteFunc(jobs, func(j *api.JobListStub) bool {
		hasPrefix := func(prefix string) bool { return strings.HasPrefix(j.ID, prefix) }
		isAgent := c.changes.AgentJob && j.ID == agentapi.Job && j.Namespace == agentapi.Namespace
		return !isAgent && !slices.ContainsFunc(translate.JobIDPrefixes(c.opts.ClusterID), hasPrefix) &&
			!hasPrefix(accelerator.JobIDPrefix(c.opts.ClusterID)) && !hasPrefix(autoscale.KeeperPrefix(c.opts.ClusterID)) &&
			!hasPrefix(nomadclients.HoldPrefix(c.opts.ClusterID))
	}), nil
}

// stopJobs stops the pods' jobs, so that Nomad cleans up after them. If Nomad was killed, stopJobs
// restarts Nomad first.
func (c *Cluster) stopJobs(ctx context.Context) error {
	if c.ownNomad() && !c.nomadRunning() {
		if !exists(filepath.Join(c.nomadDir(), "client")) || len(c.Allocations()) == 0 {
			return nil
		}
		c.printf("  starting nomad to stop its jobs")
		if !c.opts.NoDocker {
			if err := c.startEngine(ctx); err != nil {
				return nil // Down kills the processes later
			}
		}
		if err := c.startNomad(ctx); err != nil {
			return nil
		}
	}
	client, err := c.NomadClient()
	if err != nil {
		return err
	}
	jobs, err := c.ownJobs(client)
	if err != nil {
		if c.ownNomad() || c.userNomadEnded(err) {
			return nil // Nomad is not ready; Down removes its processes and mounts later
		}
		return fmt.Errorf("list Nomad jobs: %w", err)
	}
	defer c.removeVariables(client, api.AllNamespacesNamespace, reservation.Prefix(c.opts.ClusterID))
	if len(jobs) == 0 {
		return nil
	}
	for _, j := range jobs {
		q := &api.WriteOptions{Namespace: j.JobSummary.Namespace}
		o := &api.DeregisterOptions{NoShutdownDelay: autoscale.IsKeeper(j.ID)}
		if _, _, err := client.Jobs().DeregisterOpts(j.ID, o, q); err != nil && !jobPurged(client, j) {
			return fmt.Errorf("stop job %s: %w", j.ID, err)
		}
	}
	// Pods can have long grace periods. Kill them after 4 seconds.
	graceful, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	if c.awaitStopped(graceful, client, jobs) != nil {
		c.killTasks(ctx)
		c.eachUserAllocation(client, jobs, func(a *api.Allocation, q *api.QueryOptions) {
			_ = client.Allocations().Signal(a, q, "", "SIGKILL") // fails if the allocation has ended
		})
		killed, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		if err := c.awaitStopped(killed, client, jobs); err != nil {
			c.printf("  %v", err)
		}
	}
	c.eachUserAllocation(client, jobs, func(a *api.Allocation, q *api.QueryOptions) {
		_ = client.Allocations().GC(a, q) // after an error, Nomad deletes the directory later
		if c.changes.AgentJob {
			podfs.Delete(podfiles.Dir(a.ID))
		}
	})
	for _, j := range jobs {
		_, _, _ = client.Jobs().Deregister(j.ID, true, &api.WriteOptions{Namespace: j.JobSummary.Namespace})
		c.removeVariables(client, j.JobSummary.Namespace, translate.VariablePath(j.ID))
	}
	c.printf("  stopped %d Nomad jobs", len(jobs))
	return nil
}

// eachUserAllocation calls f for the allocations of jobs in a user's Nomad. In the cluster's own Nomad, it does
// nothing, because Down removes all processes and directories there.
func (c *Cluster) eachUserAllocation(
	client *api.Client, jobs []*api.JobListStub, f func(*api.Allocation, *api.QueryOptions),
) {
	if c.ownNomad() {
		return
	}
	for _, j := range jobs {
		q := &api.QueryOptions{Namespace: j.JobSummary.Namespace}
		allocs, _, _ := client.Jobs().Allocations(j.ID, true, q) // none after an error
		for _, a := range allocs {
			f(&api.Allocation{ID: a.ID, NodeID: a.NodeID}, q)
		}
	}
}

// jobPurged reports whether a job no longer exists. nomad-kubelet may purge a job after stopJobs has listed it.
// Stopping a purged job fails with status 500, so stopJobs uses jobPurged to ignore that error.
func jobPurged(client *api.Client, j *api.JobListStub) bool {
	_, _, err := client.Jobs().Info(j.ID, &api.QueryOptions{Namespace: j.JobSummary.Namespace})
	return connect.NotFound(err)
}

// removeVariables deletes the Nomad Variables by prefix. It does nothing if this package started Nomad, because Down
// then deletes Nomad's whole data directory.
func (c *Cluster) removeVariables(client *api.Client, ns, prefix string) {
	if c.ownNomad() {
		return
	}
	vars, _, err := client.Variables().PrefixList(prefix, &api.QueryOptions{Namespace: ns})
	if err != nil {
		return
	}
	for _, v := range vars {
		_, _ = client.Variables().Delete(v.Path, &api.WriteOptions{Namespace: v.Namespace})
	}
}

func (c *Cluster) awaitStopped(ctx context.Context, client *api.Client, jobs []*api.JobListStub) error {
	return poll(ctx, 200*time.Millisecond, func(context.Context) error {
		for _, j := range jobs {
			allocs, _, err := client.Jobs().Allocations(j.ID, true, &api.QueryOptions{Namespace: j.JobSummary.Namespace})
			if err != nil {
				return err
			}
			for _, a := range allocs {
				if a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusPending {
					return fmt.Errorf("job %s (%s) is still %s", j.ID, j.Name, a.ClientStatus)
				}
			}
		}
		return nil
	})
}

// Allocations returns the IDs of the allocations on the disk of the cluster's Nomad client.
func (c *Cluster) Allocations() []string {
	entries, err := os.ReadDir(filepath.Join(c.nomadDir(), "alloc"))
	if err != nil {
		return nil
	}
	var ids []string
	for _, e := range entries {
		if len(e.Name()) == 36 {
			ids = append(ids, e.Name())
		}
	}
	return ids
}

// clearFiles deletes the files that the cluster created, both in the state directory and elsewhere on the machine.
func (c *Cluster) clearFiles() error {
	c.clearPodFiles(podfiles.Root)
	if c.opts.VMImage && len(otherClusters(c.opts.Dir)) == 0 {
		for file := range vmImageFiles {
			if os.Remove(file) == nil {
				c.printf("  removed %s", file)
			}
		}
		// Delete the directories only if they are empty, so that other images stay.
		os.Remove(VMImageDir)
		os.Remove(filepath.Dir(VMImageDir))
	}
	var errs []error
	if short := c.opts.shortDir(); short != c.opts.Dir {
		errs = append(errs, RemoveAll(short))
		os.Remove(filepath.Dir(short))
	}
	// Remove only the cluster's own files. The user chooses the state directory (--dir), and may have other files in
	// it.
	for _, path := range ownFiles(c.opts.Dir) {
		errs = append(errs, RemoveAll(path))
	}
	if c.changes.AgentJob { // the user's Nomad stays, with the marks of the pods
		errs = append(errs, podlogs.System.Reclaim(""))
	} else if c.hasAgent() && c.opts.Clients == 0 {
		errs = append(errs, podlogs.System.Clean()) // removes the logs of deleted allocations
	}
	return errors.Join(errs...)
}
