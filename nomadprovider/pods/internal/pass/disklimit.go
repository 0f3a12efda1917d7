package pass

import (
	"cmp"
	"fmt"
	"maps"
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// exceededDiskLimit says which limit of disk space a pod exceeds, in the kubelet's words. It returns "" if there is
// none. runs has the agent's reports, by task. A directory that cannot be measured is above each limit that covers it.
func exceededDiskLimit(pod *corev1.Pod, runs map[string]agentapi.Run) string {
	if fleet.Critical(pod) {
		return ""
	}
	var total, whole int64 // an older agent reports only the parts of the total
	emptyDirs, unmeasured := map[string]int64{}, map[string]string{}
	for _, run := range runs {
		if run.Disk == nil {
			continue
		}
		total += run.Disk.Own
		for name, size := range run.Disk.EmptyDirs {
			emptyDirs[name] = max(emptyDirs[name], size) // each container reports all volumes of the pod
		}
		var sum int64
		for _, amount := range run.Disk.Pod {
			sum += amount.Bytes
		}
		whole = max(whole, sum)
		maps.Copy(unmeasured, run.Disk.Unmeasured)
	}
	why := unmeasured[""]
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil && exceeds(atWorst(emptyDirs[v.Name], unmeasured[v.Name]), v.EmptyDir.SizeLimit) {
			return fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q.%s",
				v.Name, v.EmptyDir.SizeLimit, diskwatch.CannotMeasure(unmeasured[v.Name]))
		}
		total, why = total+emptyDirs[v.Name], cmp.Or(why, unmeasured[v.Name])
	}
	limits := resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})
	if limit := limits.StorageEphemeral(); exceeds(atWorst(max(total, whole), why), limit) {
		return fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s.%s",
			limit, diskwatch.CannotMeasure(why))
	}
	for _, ct := range ContainersOf(pod) {
		usage, limit := runs[translate.TaskName(ct.Name)].Disk, ct.Resources.Limits.StorageEphemeral()
		if usage != nil && exceeds(usage.Own, limit) {
			return fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q.", ct.Name, limit)
		}
	}
	return ""
}

// atWorst returns the size with which a directory counts. why is the reason that it cannot be measured, or "".
func atWorst(bytes int64, why string) int64 {
	if why != "" {
		return math.MaxInt64
	}
	return bytes
}

// exceeds reports whether a size is above a limit. nil and 0 mean no limit.
func exceeds(bytes int64, limit *resource.Quantity) bool {
	return limit != nil && limit.Sign() > 0 && limit.CmpInt64(bytes) < 0
}
