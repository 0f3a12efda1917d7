package translate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Users add ephemeral containers to running pods, but the job of a pod never changes. So each ephemeral container gets
// its own job, on the same Nomad client as the pod.
//
// The ephemeral container joins the Linux namespaces of the pod. It finds the pod's containers by their Docker names,
// which contain the allocation ID (Nomad's drivers/docker/network.go and driver.go). It finds the pod's volumes in the
// client's alloc_dir.

// Ephemeral returns an ephemeral container of the pod as a normal container, or nil if the pod has none of that name.
func Ephemeral(pod *corev1.Pod, name string) *corev1.Container {
	if ec := ephemeral(pod, name); ec != nil {
		return (*corev1.Container)(&ec.EphemeralContainerCommon)
	}
	return nil
}

func ephemeral(pod *corev1.Pod, name string) *corev1.EphemeralContainer {
	for i := range pod.Spec.EphemeralContainers {
		if ec := &pod.Spec.EphemeralContainers[i]; ec.Name == name {
			return ec
		}
	}
	return nil
}

// EphemeralJob translates an ephemeral container of a pod whose allocation is alloc. The ID of the job is
// [EphemeralJobID]. With [LayoutInputs], the container's inputs are among the files of the pod's job. Otherwise the job
// has its own Variable for the environment and the registry credentials. EphemeralJob returns the same errors as [Job].
func EphemeralJob(pod *corev1.Pod, name string, alloc *api.Allocation, in Inputs) (*Result, error) {
	ec := ephemeral(pod, name)
	if ec == nil {
		return nil, fmt.Errorf("pod %s/%s has no ephemeral container %q", pod.Namespace, pod.Name, name)
	}
	b := newBuilder(pod, in)
	c := &container{Container: Ephemeral(pod, name), path: "spec.ephemeralContainers[" + name + "]"}
	c.runtimeSpec.Once, c.runtimeSpec.Allocation = true, alloc.ID
	c.runtimeSpec.Rule = &runtimespec.Rule{} // an empty rule: start at once, but record the exit
	if all := pod.Spec.EphemeralContainers; len(all) > limits.Containers.Most {
		named := func(other corev1.EphemeralContainer) bool { return other.Name == name }
		if !b.within(c.path, limits.Containers, slices.IndexFunc(all, named)+1) {
			return b.result()
		}
	}
	b.findRuntime()
	if b.runtime.Driver != DriverDocker {
		b.reject(c.path, "ephemeral containers require driver docker, but the pod runs on driver %s", b.runtime.Driver)
		return b.result()
	}
	// The configuration may have changed since the pod's start.
	if own := hasKernel(alloc.Job); own != b.ownKernel() || hasSandbox(alloc.Job) != (own && b.sandboxed()) {
		b.reject(c.path, "the pod is the sandbox of an earlier release, or its class has changed, so no container can "+
			"join it: use kubectl exec, or create the pod again")
		return b.result()
	}
	b.newEphemeralJob(c, alloc)
	mountsHostPath := b.joinVolumes(c)
	b.newTask(c)
	c.task.RestartPolicy = &api.RestartPolicy{Attempts: new(0), Mode: new(api.RestartPolicyModeFail)}
	b.resources(c)
	if r := c.task.Resources; r.MemoryMaxMB != nil && *r.MemoryMaxMB == unlimitedMemory {
		r.MemoryMB = new(minMemoryMB) // in Kubernetes, an ephemeral container reserves no memory
	}
	b.dockerTask(c)
	b.finishTask(c)
	b.checkTask(c)
	b.checkVerbatim(c)
	if b.ownKernel() {
		b.checkSandboxed(c, new(firstSet(pod.Spec.SecurityContext)))
		kernelWriters{b}.checkDebugWriter(c)
	}
	b.joinNamespaces(c, ec.TargetContainerName, alloc.ID)
	if mountsHostPath {
		// Mounting a host path requires the Docker driver's option volumes.enabled. Add a constraint, so that the user
		// gets a clear placement error if the option is off.
		b.constrain(api.Constraint{LTarget: "${attr.driver.docker.volumes.enabled}", Operand: "is_set"})
	}
	b.group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new(sideDiskMB), Migrate: new(false), Sticky: new(false)}
	if over := len(VariablePath(*b.job.ID)) - maxVariablePath; over > 0 && len(b.items.list) > 0 {
		b.reject(c.path+".name", "must be %d characters shorter, because the path of its Nomad Variable has at most %d",
			over, maxVariablePath)
	}
	return b.result()
}

// newEphemeralJob creates a job like a pod's job, but on the client of the pod's allocation and without restarts.
func (b *builder) newEphemeralJob(c *container, alloc *api.Allocation) {
	b.newSideJob(c.Name, "Ephemeral container of ", alloc.NodeID)
	b.job.Type = new(api.JobTypeBatch)
	b.job.Update, b.group.Update, b.group.Migrate = nil, nil, nil
	if d := b.dns(); runtimeResolves(&b.in) {
		b.resolver = resolverLines(d)
	} else if d != nil {
		// Set the DNS configuration, so that Nomad writes resolv.conf for the task.
		b.group.Networks = []*api.NetworkResource{{Mode: "host", DNS: d}}
	}
}

// sideDiskMB is the disk of a pod's further jobs. It is more than a hold leaves free (internal/cluster/room).
const sideDiskMB = 100

// newSideJob creates a further job of the pod, on its client.
func (b *builder) newSideJob(name, description, client string) {
	b.newJob()
	b.job.ID = new(EphemeralJobID(b.in.Cluster, b.pod.UID, name))
	b.job.Name = new(b.pod.Namespace + "/" + b.pod.Name + "/" + name)
	b.job.UI.Description = description + b.job.UI.Description
	b.job.Constraints = []*api.Constraint{{LTarget: "${node.unique.id}", Operand: "=", RTarget: client}}
}

// joinNamespaces makes the container share the pod's Linux namespaces (PID and network).
func (b *builder) joinNamespaces(c *container, target, allocID string) {
	pause := "container:" + assume.SandboxName(allocID)
	switch spec := &b.pod.Spec; {
	case spec.HostPID || b.hasInputs() || b.ownKernel(): // the runtime joins the namespace, because Nomad 2.0.4 refuses pid_mode
	case b.sharesPID():
		c.config["pid_mode"] = pause
	case target != "":
		c.config["pid_mode"] = "container:" + escapeHCL(assume.ContainerName(allocID, TaskName(target)))
	}
	if b.ownAddress() && b.agentNamespaces() == "" {
		c.config["network_mode"] = pause
	}
}

// joinVolumes gives an ephemeral container access to the pod's volumes. It reports whether the container mounts a path
// of the host.
func (b *builder) joinVolumes(c *container) (mountsHostPath bool) {
	layout := newBuilder(b.pod, b.in)
	layout.findRuntime()
	layout.collectVolumes()
	b.volumes = map[string]*volume{}
	for i := range c.VolumeMounts {
		v := layout.volumes[c.VolumeMounts[i].Name]
		if v == nil {
			continue // builder.mounts rejects a mount of an unknown volume
		}
		if v.nomadMount != "" {
			// A request of this job would count as a second user of the volume.
			v.requested, v.mounted = false, &runtimespec.Volume{Name: v.nomadMount, Kind: runtimespec.VolumeShared}
		} else if v.requested {
			// The pod's job gets this volume through a Nomad volume block, but the ephemeral container's job has no
			// such block. So give Docker the volume's host path instead.
			v.source, _ = layout.clientPath(v, "mounts in ephemeral containers")
			v.requested, v.mustExist = false, true
		}
		b.volumes[v.Name] = v
		b.rejections = append(b.rejections, layout.rejectionsOf(v)...)
		if ClaimName(b.pod, v.Volume) != "" {
			b.pendingClaims = append(b.pendingClaims, layout.pendingClaims...)
		}
		mountsHostPath = mountsHostPath || v.source != ""
	}
	return mountsHostPath
}

// rejectionsOf returns the rejections of a volume.
func (b *builder) rejectionsOf(v *volume) (out []Rejection) {
	for _, r := range b.rejections {
		if r.Field == v.field || strings.HasPrefix(r.Field, v.field+".") {
			out = append(out, r)
		}
	}
	return out
}
