package jobs

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// WriteVariable is [projection.Writer.Sync] for the Variable of a job.
func (j *Jobs) WriteVariable(
	ctx context.Context, w *projection.Writer, namespace, id string, pod *corev1.Pod, items []translate.Item,
	mode projection.Mode,
) (refreshAfter time.Duration, err error) {
	return w.Sync(ctx, j.nomad, namespace, id, pod, items, mode)
}

// WithVariables returns the IDs of the cluster's jobs that have a Variable in a namespace. A job may be gone.
func (j *Jobs) WithVariables(ctx context.Context, namespace string) (ids []string, err error) {
	for _, prefix := range translate.JobIDPrefixes(j.cluster) {
		vars, _, err := j.nomad.Variables().PrefixList(translate.VariablePath(prefix), query(ctx, namespace))
		if err != nil {
			return ids, fmt.Errorf("list Variables below %s: %w", translate.VariablePath(prefix), err)
		}
		for _, v := range vars {
			ids = append(ids, jobOf(v.Path))
		}
	}
	return ids, nil
}

// DeleteVariables deletes the Variables of one job.
func (j *Jobs) DeleteVariables(ctx context.Context, job allocs.Job) error {
	return j.deleteVariablesOf(ctx, job.Namespace, job.ID, func(id string) bool { return id == job.ID })
}

// DeleteEphemeralVariables deletes the Variables of all ephemeral containers of a pod.
func (j *Jobs) DeleteEphemeralVariables(ctx context.Context, namespace string, pod types.UID) error {
	prefix := translate.EphemeralJobPrefix(j.cluster, pod)
	return j.deleteVariablesOf(ctx, namespace, prefix, func(string) bool { return true })
}

// deleteVariablesOf deletes the Variables of all jobs with the given ID prefix. The callback can narrow the selection,
// for example to exactly one job.
func (j *Jobs) deleteVariablesOf(
	ctx context.Context, namespace, prefix string, match func(jobID string) bool,
) error {
	q := query(ctx, namespace)
	w := write(ctx, namespace)
	vars, _, err := j.nomad.Variables().PrefixList(translate.VariablePath(prefix), q)
	if err != nil {
		return fmt.Errorf("list the Variables of job %s: %w", prefix, err)
	}
	for _, v := range vars {
		if !match(jobOf(v.Path)) {
			continue
		}
		if _, err := j.nomad.Variables().Delete(v.Path, w); err != nil {
			return fmt.Errorf("delete Variable %s: %w", v.Path, err)
		}
	}
	return nil
}

// jobOf returns the ID of the job that a Variable belongs to.
func jobOf(path string) string {
	return strings.TrimPrefix(path, translate.VariablePath(""))
}
