package install

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// DefaultProgramDir is the default directory of the agent and the runtime.
const DefaultProgramDir = "/usr/local/bin"

// MinAgentMemoryMB is the least value of --agent-memory, and the default without oversubscription.
const MinAgentMemoryMB = 256

// setupCopy is the ConfigMap with a copy of the metadata of the agent's job. It counts only if Nomad has lost the job.
const setupCopy = Name + "-setup"

// agentMemory returns the memory in the job of our agent or of netbridge's, or 0. A user may have changed the job.
func agentMemory(job *api.Job) int {
	if job == nil || len(job.TaskGroups) == 0 {
		return 0
	}
	return *job.TaskGroups[0].Tasks[0].Resources.MemoryMB
}

// lastSetup is what the previous run has chosen. The metadata of the agent's job has the version and the options.
type lastSetup struct {
	// job is nil if Nomad does not have it.
	job *api.Job
	// saved is nil without a [setupCopy].
	saved *corev1.ConfigMap
}

func (c *Clusters) readLastSetup(ctx context.Context) (last lastSetup, err error) {
	last.job, _, err = c.Nomad.Jobs().Info(agentapi.Job, query(ctx, agentapi.Namespace))
	if _, err := exists(err); err != nil {
		return last, err
	}
	saved, err := c.kube.CoreV1().ConfigMaps(c.kubectl.Namespace).Get(ctx, setupCopy, metav1.GetOptions{})
	found, err := exists(err)
	if found {
		last.saved = saved
	}
	return last, err
}

func (l lastSetup) get(key string) string {
	switch {
	case l.job != nil:
		return l.job.Meta[key]
	case l.saved != nil:
		return l.saved.Data[key]
	}
	return ""
}

// lostOversubscription reports whether Nomad had the setting before it lost its state.
func (l lastSetup) lostOversubscription() bool {
	return l.job == nil && l.get("oversubscribed") == "true"
}

// planAgent adds a step that registers the agent's Nomad job, and returns the job's metadata. If that changes, Nomad
// replaces the running agents. planAgent also fills in the default of o.ProgramDir.
func (c *Clusters) planAgent(ctx context.Context, p *Plan, o *SetupOptions, last lastSetup) (map[string]string, error) {
	if o.AgentMemoryMB != 0 && o.AgentMemoryMB < MinAgentMemoryMB {
		return nil, fmt.Errorf("--agent-memory is %d: give at least %d, in MB", o.AgentMemoryMB, MinAgentMemoryMB)
	}
	if o.AgentMemoryMB > agentMemory(last.job) {
		if err := c.checkRoom(ctx, "--agent-memory", o.AgentMemoryMB, api.NodePoolAll); err != nil {
			return nil, err
		}
	}
	memory, _ := strconv.Atoi(last.get("memory")) // 0 is the default of the job
	if agentMemory(last.job) > MinAgentMemoryMB { // earlier releases lack the key
		memory = agentMemory(last.job)
	}
	o.ProgramDir = cmp.Or(o.ProgramDir, last.get("program_dir"), DefaultProgramDir)
	meta := map[string]string{
		"version": o.Version, "program_dir": o.ProgramDir,
		"docker_host":    cmp.Or(o.DockerHost, last.get("docker_host"), "unix:///var/run/docker.sock"),
		"memory":         strconv.Itoa(cmp.Or(o.AgentMemoryMB, memory)),
		"oversubscribed": strconv.FormatBool(c.jobs.oversubscribed),
	}
	program := filepath.Join(o.ProgramDir, agentProgram)
	variables := fmt.Sprintf("program = %q\ndocker_host = %q\nmemory = %s\noversubscribed = %s\n",
		program, meta["docker_host"], meta["memory"], meta["oversubscribed"])
	job, err := c.Nomad.Jobs().ParseHCLOpts(&api.JobsParseRequest{JobHCL: deploynomad.Agent, Variables: variables})
	if err != nil {
		return nil, fmt.Errorf("parse the job of the agent: %w", err)
	}
	job.Meta = meta
	old := last.job
	changed := old == nil || *old.Stop || !maps.Equal(meta, old.Meta) || agentMemory(job) != agentMemory(old)
	c.jobs.plan(ctx, p, systemJob{job, []string{api.NodePoolAll}, changed},
		"It runs "+program+" as root on each client that has the runtime.")
	return meta, nil
}

// planSetupCopy must follow the step that creates the Kubernetes namespace.
func (c *Clusters) planSetupCopy(ctx context.Context, p *Plan, last lastSetup, meta map[string]string) {
	if last.saved != nil && maps.Equal(last.saved.Data, meta) {
		return
	}
	all := c.kube.CoreV1().ConfigMaps(c.kubectl.Namespace)
	now := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: setupCopy}, Data: meta}
	p.add("write ConfigMap "+c.kubectl.Namespace+"/"+setupCopy, "It keeps this command's options if Nomad loses its state.",
		func() error {
			if last.saved == nil {
				return errorOf(all.Create(ctx, now, metav1.CreateOptions{}))
			}
			return errorOf(all.Update(ctx, now, metav1.UpdateOptions{}))
		})
}
