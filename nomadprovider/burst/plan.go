package burst

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// planTTL is how long the result of a dry run is reused for jobs with the same requirements.
	planTTL     = time.Second
	planTimeout = 10 * time.Second
)

// checkNomad checks that the pod would be admitted, and that Nomad would place its job now. It reads no ConfigMaps or
// Secrets, because they do not affect the placement.
func (c *controller) checkNomad(ctx context.Context, pod *corev1.Pod, n *Node) (*translate.Result, *refusal) {
	if err := limits.Volumes.Check(len(pod.Spec.Volumes)); err != nil { // before a request for each claim
		return nil, refuse("unsupported", "spec.volumes: %v", err)
	}
	in := translate.Inputs{Cluster: c.Cluster, Node: n.Profile(), Offline: true, Claims: map[string]translate.Claim{}}
	var unbound []string
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if name == "" {
			continue
		}
		s, err := claimcheck.Reader{Kube: c.Kube}.Get(ctx, pod.Namespace, name)
		if err != nil {
			return nil, refuseForNow("claim", "spec.volumes[%s]: %v", v.Name, err)
		}
		if r := checkClaim(v.Name, s, in.Node.HostAccess, c.Site); r != nil {
			return nil, r
		}
		if err := s.Judge(c.Site).OtherSite; err != nil {
			return nil, refuse("unsupported", "spec.volumes[%s]: %v", v.Name, err)
		}
		if s.Volume == nil && s.Kind() == claimcheck.Own {
			unbound = append(unbound, v.Name)
		} else {
			in.Claims[name] = s.Input()
		}
	}
	result, err := admission.Admit(pod, in)
	if err != nil {
		return nil, refuse("unsupported", "%v", err)
	}
	for _, name := range unbound {
		delete(result.Job.TaskGroups[0].Volumes, name) // any client can create the volume
	}
	return result, c.cachedPlan(ctx, n, result.Job)
}

// cachedPlan calls plan and caches the result by the job's requirements. So all pods of a Deployment share one dry run.
func (c *controller) cachedPlan(ctx context.Context, n *Node, job *api.Job) *refusal {
	group := job.TaskGroups[0]
	needs := []any{
		n.Name, job.Type, job.Priority, job.Constraints, job.Affinities,
		group.Constraints, group.Volumes, group.EphemeralDisk,
	}
	for _, network := range group.Networks {
		needs = append(needs, network.Mode, network.ReservedPorts)
	}
	for _, task := range group.Tasks {
		needs = append(needs, task.Driver, task.Constraints, task.Resources, task.Lifecycle)
	}
	key := hash(needs)
	c.planning.Lock()
	defer c.planning.Unlock()
	if r, ok := c.plans.Get(key); ok {
		return r.(*refusal)
	}
	r := c.plan(ctx, job)
	c.plans.Set(key, r, planTTL)
	return r
}

// plan asks Nomad's scheduler in a dry run whether the job fits on a client. kube-scheduler cannot know this, because
// the virtual node shows only the total capacity of all its clients.
func (c *controller) plan(ctx context.Context, job *api.Job) *refusal {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	metrics.BurstPlans.Inc()
	plan, _, err := c.Nomad.Jobs().Plan(job, false, (&api.WriteOptions{Namespace: *job.Namespace}).WithContext(ctx))
	if err != nil {
		// Do not put Nomad's error into the refusal: the error may quote this pod's job. Refusals are cached, and can
		// appear in the events of other pods.
		c.Log.Warn("dry run failed, retrying", "pod", *job.Name, "error", err)
		return refuseForNow("plan_failed", "the dry run in Nomad failed: see the log of nomad-kubelet")
	}
	if failed := plan.FailedTGAllocs[translate.GroupName]; failed != nil {
		return refuseForNow("no_client", "no Nomad client can run the pod now: %s", translate.UnplacedReason(failed))
	}
	return nil
}

// hash returns 16 hexadecimal digits that identify a value of an API type.
func hash(v any) string {
	data, _ := json.Marshal(v) // API types always marshal
	return fmt.Sprintf("%.8x", sha256.Sum256(data))
}
