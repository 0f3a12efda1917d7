// Package feasible asks Nomad which clients meet the constraints of a pod, and have its task driver.
//
// A dry run names no client, but it counts the clients that each constraint has excluded. So the job ends with a
// constraint against each client. Only a client that has passed all other checks reaches its own.
package feasible

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	timeout  = 10 * time.Second
	clientID = "${node.unique.id}"
)

// ErrNone means that Nomad has excluded all clients.
var ErrNone = errors.New("no ready Nomad client can run the pod")

// Clients returns at least one of the IDs, in their order. It ignores resources, devices and the pod's claims.
//
// All clients suit a pod that the Node rejects, because that pod gets its error only after it is bound.
func Clients(
	ctx context.Context, nomad *api.Client, node translate.NodeProfile, pod *corev1.Pod, ids []string,
) ([]string, error) {
	var admitted *translate.Result
	if err := panics.Catch(func() (err error) {
		admitted, err = admission.Admit(pod, translate.Inputs{Cluster: "dryrun", Node: node, Offline: true})
		return err
	}); err != nil {
		return ids, nil
	}
	return ForJob(ctx, nomad, admitted.Job, ids)
}

// ForJob is [Clients] for a job whose tasks have one driver.
func ForJob(ctx context.Context, nomad *api.Client, job *api.Job, ids []string) ([]string, error) {
	job, own := outline(job), map[string]bool{}
	for _, k := range job.Constraints {
		own[text(k)] = true
	}
	task := job.TaskGroups[0].Tasks[0]
	for _, id := range ids {
		task.Constrain(against(id))
	}
	others := api.NewConstraint(clientID, "=", "none") // a plan that succeeds has no counts
	task.Constrain(others)

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	options := &api.WriteOptions{Namespace: ptr.Deref(job.Namespace, "")}
	plan, _, err := nomad.Jobs().Plan(job, false, options.WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("dry run in Nomad: %w", err)
	}
	counts := plan.FailedTGAllocs[translate.GroupName]
	if counts == nil {
		return nil, errors.New("dry run in Nomad: the answer lacks the excluded clients")
	}
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		key := text(against(id))
		return own[key] || counts.ConstraintFiltered[key] == 0
	})
	if len(ids) == 0 {
		if counts.ConstraintFiltered[text(others)] > 0 {
			return nil, fmt.Errorf("%w: those that meet its constraints are not available: run kubectl nomad status", ErrNone)
		}
		return nil, fmt.Errorf("%w: %s", ErrNone, translate.UnplacedReason(counts))
	}
	return ids, nil
}

// outline returns a job with only the constraints and the driver of a pod's job. The version of the agent does not
// count, because it depends on the pod's volumes, and an upgrade changes it.
func outline(job *api.Job) *api.Job {
	task := api.NewTask("pod", job.TaskGroups[0].Tasks[0].Driver)
	return &api.Job{
		ID: job.ID, Type: job.Type, Region: job.Region, Namespace: job.Namespace,
		NodePool: job.NodePool, Datacenters: job.Datacenters,
		Constraints: slices.DeleteFunc(slices.Clone(job.Constraints), func(k *api.Constraint) bool {
			return k.LTarget == "${meta."+translate.AgentMeta+"}"
		}),
		TaskGroups: []*api.TaskGroup{api.NewTaskGroup(translate.GroupName, 1).AddTask(task)},
	}
}

func against(id string) *api.Constraint { return api.NewConstraint(clientID, "!=", id) }

// text returns the name of a constraint in Nomad's counts.
func text(k *api.Constraint) string { return k.LTarget + " " + k.Operand + " " + k.RTarget }
