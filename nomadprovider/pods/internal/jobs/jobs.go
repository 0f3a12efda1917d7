// Package jobs sends the requests of the pods controller to Nomad. No other step has the client of Nomad.
package jobs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Jobs has the cache of the jobs, and sends the requests about them to Nomad.
type Jobs struct {
	*allocs.Cache
	nomad   *api.Client
	cluster string
	fleet   *fleet.Fleet
	log     hclog.Logger
	// anchored reports whether a job must not stop yet; see [podclaims.Keeper.AnchorsClient].
	anchored func(types.UID, allocs.Entry) bool
}

// New returns the jobs of a cluster. The caller runs the cache.
func New(
	cache *allocs.Cache, nomad *api.Client, cluster string, clients *fleet.Fleet, log hclog.Logger,
	anchored func(types.UID, allocs.Entry) bool,
) *Jobs {
	return &Jobs{Cache: cache, nomad: nomad, cluster: cluster, fleet: clients, log: log, anchored: anchored}
}

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

func write(ctx context.Context, namespace string) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
}

// Register registers a job in Nomad. If Nomad already has the job, register returns false and no error. This happens
// if an earlier pass registered the job, but the controller's job cache does not show the job yet.
func (j *Jobs) Register(
	ctx context.Context, uid types.UID, namespace string, job *api.Job,
) (created bool, err error) {
	resp, _, err := j.nomad.Jobs().RegisterOpts(job, &api.RegisterOptions{EnforceIndex: true, ModifyIndex: 0},
		write(ctx, namespace))
	if err != nil {
		if strings.Contains(err.Error(), api.RegisterEnforceIndexErrPrefix) {
			return false, nil
		}
		return false, err
	}
	j.Registered(uid, allocs.Job{
		ID: *job.ID, Name: *job.Name, Namespace: namespace, Layout: translate.JobLayout(job.Meta),
		CreateIndex: resp.JobModifyIndex, ModifyIndex: resp.JobModifyIndex, Admission: job.Meta[admission.Meta],
	})
	return true, nil
}

// DeniedMessage says what the token needs for a job. Nomad's answer does not name the missing permission.
func DeniedMessage(namespace string, job *api.Job) string {
	needs := map[string]bool{"the capability submit-job": true}
	for _, v := range job.TaskGroups[0].Volumes {
		if v.Type == api.CSIVolumeTypeCSI {
			needs["the capability csi-mount-volume"], needs["the plugin policy read"] = true, true
		} else {
			needs[fmt.Sprintf("a policy for host_volume %q", v.Source)] = true
		}
	}
	return fmt.Sprintf("Nomad denies the pod's job in namespace %s (403): nomad-kubelet needs a valid token with %s: "+
		"see deploy/nomad/policy.hcl, which nomad-kubelet nomad-setup applies",
		namespace, strings.Join(slices.Sorted(maps.Keys(needs)), ", "))
}

// Update registers a job that may exist already.
func (j *Jobs) Update(ctx context.Context, namespace string, job *api.Job) error {
	if _, _, err := j.nomad.Jobs().Register(job, write(ctx, namespace)); err != nil {
		return fmt.Errorf("register job %s: %w", *job.ID, err)
	}
	return nil
}

// Read returns the definition of a job, which the cache omits.
func (j *Jobs) Read(ctx context.Context, namespace, id string) (*api.Job, error) {
	job, _, err := j.nomad.Jobs().Info(id, query(ctx, namespace))
	return job, err
}

// Evaluate asks Nomad to try the placement of a job again.
func (j *Jobs) Evaluate(ctx context.Context, job allocs.Job) error {
	_, _, err := j.nomad.Jobs().ForceEvaluate(job.ID, write(ctx, job.Namespace))
	if err != nil && !connect.NotFound(err) {
		return fmt.Errorf("evaluate job %s: %w", job.ID, err)
	}
	return nil
}

// Stop stops a job, unless it is already stopped. It does not purge the job, so the logs stay.
//
// Call Stop even if the allocation has ended. Nomad 1.7.6 and older could otherwise run the job again
// (hashicorp/nomad#19564).
func (j *Jobs) Stop(ctx context.Context, job allocs.Job) error {
	uid, _ := translate.PodUID(j.cluster, job.ID)
	if entry, _ := j.Get(uid); job.Stopped || j.anchored(uid, entry) {
		return nil
	}
	w := write(ctx, job.Namespace)
	if _, _, err := j.nomad.Jobs().Deregister(job.ID, false, w); err != nil && !connect.NotFound(err) {
		return fmt.Errorf("stop job %s: %w", job.ID, err)
	}
	return nil
}

// StopEphemeral stops the jobs of all ephemeral containers.
func (j *Jobs) StopEphemeral(ctx context.Context, entry allocs.Entry) error {
	var errs []error
	for _, job := range entry.Ephemeral {
		errs = append(errs, j.Stop(ctx, job.Job))
	}
	return errors.Join(errs...)
}

// StopUnplaced stops a job that seems to have no allocation. It reports whether Nomad has placed the job just before.
func (j *Jobs) StopUnplaced(ctx context.Context, job allocs.Job) (placed bool, err error) {
	if err := j.Stop(ctx, job); err != nil {
		return false, err
	}
	list, _, err := j.nomad.Jobs().Allocations(job.ID, false, query(ctx, job.Namespace))
	if err != nil {
		return false, fmt.Errorf("list the allocations of job %s: %w", job.ID, err)
	}
	return len(list) > 0, nil
}

// Purge deletes a job and its Variables. It also deletes the job's allocations, including their files, volumes and
// logs. The allocations must have ended.
func (j *Jobs) Purge(ctx context.Context, entry allocs.Entry) error {
	for _, a := range entry.Allocs {
		j.Collect(ctx, entry.Job, a)
	}
	return j.Delete(ctx, entry.Job)
}

// Delete deletes a job and its Variables.
func (j *Jobs) Delete(ctx context.Context, job allocs.Job) error {
	if err := j.DeleteVariables(ctx, job); err != nil {
		return err
	}
	w := write(ctx, job.Namespace)
	if _, _, err := j.nomad.Jobs().Deregister(job.ID, true, w); err != nil && !connect.NotFound(err) {
		return fmt.Errorf("purge job %s: %w", job.ID, err)
	}
	return nil
}

// ConfirmLost checks that a job no longer exists, and returns an error if the job exists or the check fails. It asks
// Nomad directly, because the controller's job cache can be out of date.
func (j *Jobs) ConfirmLost(ctx context.Context, namespace, id string) error {
	_, _, err := j.nomad.Jobs().Info(id, query(ctx, namespace))
	return confirmed("job "+id, err)
}

// confirmed returns nil if a request for an object has not found it.
func confirmed(object string, err error) error {
	switch {
	case err == nil:
		return fmt.Errorf("%s exists, but its event has not arrived yet", object)
	case !connect.NotFound(err):
		return fmt.Errorf("read %s: %w", object, err)
	}
	return nil
}
