package pods

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A VM uses a PersistentVolumeClaim as a disk. A VM and another pod can share a claim only if both use it read-only.
// Otherwise, the later pod waits until the claim is free. Sharing a writable claim would have two dangers:
//   - Two VMs would corrupt the file system. As a second protection, qemu locks the disk file.
//   - A container could replace the disk with another file, which qemu would open as root on the client.
//
// The controller must enforce this rule itself. In Kubernetes, ReadWriteOnce allows several pods on one node. Nomad's
// access modes do not help either: Nomad frees a volume too early, while its pod is still terminating. A lock on
// the client enforces the rule, too.

// claimUse is how a pod uses its claims.
type claimUse struct {
	pod string // namespace/name
	vm  bool
	// readOnly has an entry for each claim, by namespace/name. The value is true if the pod only reads the claim.
	readOnly map[string]bool
}

func (c *Controller) claimUseOf(pod *corev1.Pod) claimUse {
	u := claimUse{
		pod: pod.Namespace + "/" + pod.Name, vm: c.driver(pod) == translate.DriverQemu, readOnly: map[string]bool{},
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if name := translate.ClaimName(pod, v); name != "" {
			key := pod.Namespace + "/" + name
			other, twice := u.readOnly[key]
			readOnly := v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
			u.readOnly[key] = readOnly && (other || !twice)
		}
	}
	return u
}

// useClaims reserves the pod's claims and returns "". If a claim is not free, it reserves nothing and returns why the
// pod must wait. A VM can share a claim with another pod only if both use it read-only.
//
// Call [Controller.releaseClaims] to free the claims.
func (c *Controller) useClaims(pod *corev1.Pod) (reason string) {
	own := c.claimUseOf(pod)
	if len(own.readOnly) == 0 {
		return ""
	}
	if own.vm {
		if other := c.awaitOrphan(pod); other != "" {
			return fmt.Sprintf("the VM's claims may be in use by deleted pod %s, whose Nomad job has not ended", other)
		}
	}
	// First record the claims of the running pods, because c.claims is empty after a restart of nomad-kubelet.
	for _, inf := range c.informers {
		list, _ := inf.GetIndexer().ByIndex(cache.NamespaceIndex, pod.Namespace) // fails only without the index
		for _, x := range list {
			other := x.(*corev1.Pod)
			entry, registered := c.jobs.Get(other.UID)
			ended := (finished(other) || other.DeletionTimestamp != nil) && len(liveAll(entry)) == 0
			if registered && other.UID != pod.UID && !ended {
				c.recordClaims(other)
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for uid, other := range c.claims {
		if uid == pod.UID || !own.vm && !other.vm {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(own.readOnly)) {
			if readOnly, both := other.readOnly[name]; both && !(readOnly && own.readOnly[name]) {
				c.waiting[pod.UID] = struct{}{}
				return fmt.Sprintf("claim %s is a VM's disk and in use by pod %s", name, other.pod)
			}
		}
	}
	c.claims[pod.UID] = own
	delete(c.waiting, pod.UID)
	return ""
}

// awaitOrphan returns the name of a job in the pod's namespace that may run, and whose claims are unknown because its
// Pod object is gone. The pod is requeued when that job is removed. It returns "" if there is none.
func (c *Controller) awaitOrphan(pod *corev1.Pod) (name string) {
	for _, uid := range c.jobs.UIDs() {
		entry, _ := c.jobs.Get(uid)
		ended := len(liveAll(entry)) == 0 && (entry.Job.Stopped || len(entry.Allocs) > 0)
		if ended || !strings.HasPrefix(entry.Job.Name, pod.Namespace+"/") || c.pod(uid) != nil {
			continue
		}
		c.mu.Lock()
		unknown := len(c.claims[uid].readOnly) == 0
		if unknown {
			c.claims[uid], c.waiting[pod.UID] = claimUse{}, struct{}{}
		}
		c.mu.Unlock()
		if _, exists := c.jobs.Get(uid); !exists { // it was removed before the pod began to wait
			c.releaseClaims(uid)
		} else if unknown {
			return entry.Job.Name
		}
	}
	return ""
}

// recordClaims marks the claims of a running pod as in use, so that conflicting pods must wait.
func (c *Controller) recordClaims(pod *corev1.Pod) {
	u := c.claimUseOf(pod)
	if len(u.readOnly) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.claims[pod.UID] = u
}

// releaseClaims releases the claims of a pod whose containers have all ended, and requeues the waiting pods.
func (c *Controller) releaseClaims(uid types.UID) {
	c.mu.Lock()
	_, used := c.claims[uid]
	delete(c.claims, uid)
	delete(c.waiting, uid)
	c.mu.Unlock()
	if used {
		c.RequeueWaiting()
	}
}

// waitForClients marks the pod as waiting for a suitable Nomad client. The next call of [Controller.RequeueWaiting]
// requeues the pod.
func (c *Controller) waitForClients(uid types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting[uid] = struct{}{}
}

// RequeueWaiting requeues the pods that wait for a claim, or for a Nomad client with their host volume.
func (c *Controller) RequeueWaiting() {
	c.mu.Lock()
	uids := slices.Collect(maps.Keys(c.waiting))
	clear(c.waiting)
	c.mu.Unlock()
	for _, uid := range uids {
		c.enqueue(uid)
	}
}
