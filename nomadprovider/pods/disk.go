package pods

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// evictionGrace replaces the grace period of a pod that is evicted to free disk space, as on a kubelet.
const evictionGrace = time.Second

// exceededDiskLimit says which limit of disk space a pod exceeds, in the kubelet's words. It returns "" if there is
// none. runs has the agent's reports, by task. The agent measures no VMs.
func exceededDiskLimit(pod *corev1.Pod, runs map[string]agentapi.Run) string {
	if fleet.Critical(pod) {
		return ""
	}
	var total int64
	emptyDirs := map[string]int64{}
	for _, run := range runs {
		if run.Disk != nil {
			total += run.Disk.Own
			for name, size := range run.Disk.EmptyDirs {
				emptyDirs[name] = max(emptyDirs[name], size) // each container reports all volumes of the pod
			}
		}
	}
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil && exceeds(emptyDirs[v.Name], v.EmptyDir.SizeLimit) {
			return fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q.", v.Name, v.EmptyDir.SizeLimit)
		}
		total += emptyDirs[v.Name]
	}
	limits := resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})
	if limit := limits.StorageEphemeral(); exceeds(total, limit) {
		return fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s.", limit)
	}
	for _, ct := range containersOf(pod) {
		usage, limit := runs[translate.TaskName(ct.Name)].Disk, ct.Resources.Limits.StorageEphemeral()
		if usage != nil && exceeds(usage.Own, limit) {
			return fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q.", ct.Name, limit)
		}
	}
	return ""
}

// exceeds reports whether a size is above a limit. nil and 0 mean no limit.
func exceeds(bytes int64, limit *resource.Quantity) bool {
	return limit != nil && limit.Sign() > 0 && limit.CmpInt64(bytes) < 0
}

// freeDisk deletes the volumes and logs of an ended pod. If that fails, Nomad's garbage collection does it later.
func (c *Controller) freeDisk(ctx context.Context, alloc *api.Allocation) {
	q := (&api.QueryOptions{Namespace: alloc.Namespace}).WithContext(ctx)
	// Nomad's library fails to decode the empty answer.
	if err := c.Nomad.Allocations().GC(alloc, q); err != nil && !errors.Is(err, io.EOF) {
		c.Log.Warn("deleting the files of an ended pod failed", "allocation", alloc.ID, "error", err)
	}
}
