package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The rules in this file are those of the kubelet's hard eviction thresholds (pkg/kubelet/eviction).

// CriticalPriority is the priority from which a kubelet neither evicts nor rejects a pod for lack of disk space.
const CriticalPriority = 2_000_000_000

// Critical reports whether a pod has at least [CriticalPriority].
func Critical(pod *corev1.Pod) bool { return priority(pod) >= CriticalPriority }

func priority(pod *corev1.Pod) int32 { return ptr.Deref(pod.Spec.Priority, 0) }

// Shortage is a file system that is below a threshold.
type Shortage struct {
	agentapi.FileSystem
	// OfInodes is true if inodes are short, and false if bytes are.
	OfInodes  bool
	Threshold int64
}

// String describes the shortage in the kubelet's words, starting with the name of the resource.
func (s *Shortage) String() string {
	name, available, format := "ephemeral-storage", s.Bytes.Available, resource.BinarySI
	if s.OfInodes {
		name, available, format = "inodes", s.Inodes.Available, resource.DecimalSI
	}
	return fmt.Sprintf("%s. Threshold quantity: %s, available: %s.",
		name, resource.NewQuantity(s.Threshold, format), resource.NewQuantity(available, format))
}

// ObserveDisks records the state of a client's file systems, and returns the first shortage, or nil. A client has disk
// pressure from its first shortage until it has had none for the transition period.
func (f *Fleet) ObserveDisks(client string, all []agentapi.FileSystem) *Shortage {
	s := f.shortage(all)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.floors[client] = f.floorsOf(all)
	if s != nil {
		f.lastShortage[client] = f.clock.Now()
	} else if f.clock.Since(f.lastShortage[client]) >= f.DiskPressure.TransitionPeriod.Duration {
		delete(f.lastShortage, client)
	}
	return s
}

// Reserve returns what must stay available on a file system.
func (f *Fleet) Reserve(fs agentapi.FileSystem) agentapi.Amount {
	bytes := f.DiskPressure.Bytes
	if fs.Layers {
		bytes = f.DiskPressure.BytesWithImages
	}
	return agentapi.Amount{Bytes: bytes(fs.Bytes.Total), Inodes: f.DiskPressure.Inodes(fs.Inodes.Total)}
}

// floorsOf returns where pulls for waiting pods stop. That is well before disk pressure, which would keep the pods away.
func (f *Fleet) floorsOf(all []agentapi.FileSystem) (floors []imageapi.Floor) {
	// The margin is for one image, which does not grow with the disk.
	const mostBytes, mostInodes = 4 << 30, 100_000
	for _, fs := range all {
		r := f.Reserve(fs)
		floors = append(floors, imageapi.Floor{
			Path: fs.Path, Bytes: r.Bytes + min(r.Bytes/2, mostBytes), Inodes: r.Inodes + min(r.Inodes/2, mostInodes),
		})
	}
	return floors
}

func (f *Fleet) shortage(all []agentapi.FileSystem) *Shortage {
	for _, fs := range all {
		switch least := f.Reserve(fs); {
		case fs.Bytes.Available < least.Bytes:
			return &Shortage{fs, false, least.Bytes}
		case fs.Inodes.Available < least.Inodes:
			return &Shortage{fs, true, least.Inodes}
		}
	}
	return nil
}

// HasDiskPressure reports whether a client gets only critical pods, because its disk is or was almost full.
func (f *Fleet) HasDiskPressure(client string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, has := f.lastShortage[client]
	return has
}

// Consumer is a pod with the disk usage of its containers.
type Consumer struct {
	Pod        *corev1.Pod
	Containers []agentapi.DiskUsage
	// Growth is how much [Shortage.Usage] has risen since the previous measurement.
	Growth int64
	Claims []Claim
}

func (c Consumer) unmeasured() bool {
	return slices.ContainsFunc(c.Containers, func(u agentapi.DiskUsage) bool { return u.TimedOut })
}

// Usage returns how much of the short resource a pod uses, and how much it requests. Pods cannot request inodes.
func (s *Shortage) Usage(c Consumer) (used, request int64) {
	var volumes int64
	for _, u := range c.Containers {
		if u.Pod != nil { // an older agent reports only the parts below
			used, volumes = s.Of(u.Pod[s.Device]), 0
			break
		}
		own, shared := u.OwnInodes, u.EmptyDirInodes
		if !s.OfInodes {
			own, shared = u.Own, 0
			for _, size := range u.EmptyDirs {
				shared += size
			}
		}
		if s.Layers {
			used += own
		}
		if s.EmptyDirs {
			volumes = max(volumes, shared) // each container reports all volumes of the pod
		}
	}
	if !s.OfInodes {
		requests := resourcehelper.PodRequests(c.Pod, resourcehelper.PodResourcesOptions{})
		request = requests.StorageEphemeral().Value()
	}
	return used + volumes, request
}

// Rank returns the pods in the order of their eviction, without critical pods. Pods that are too large to measure come
// first, and then those that use more than they request. Within each group, the lowest priority comes first, and then
// the highest usage above the request.
func (s *Shortage) Rank(pods []Consumer) []Consumer {
	type rank struct {
		group  int
		excess int64
	}
	ranks := map[*corev1.Pod]rank{}
	for _, c := range pods {
		used, request := s.Usage(c)
		r := rank{2, used - request}
		if c.unmeasured() {
			r.group = 0
		} else if used > request {
			r.group = 1
		}
		ranks[c.Pod] = r
	}
	pods = slices.DeleteFunc(slices.Clone(pods), func(c Consumer) bool { return Critical(c.Pod) })
	slices.SortFunc(pods, func(a, b Consumer) int {
		x, y := ranks[a.Pod], ranks[b.Pod]
		return cmp.Or(x.group-y.group, cmp.Compare(priority(a.Pod), priority(b.Pod)), cmp.Compare(y.excess, x.excess),
			strings.Compare(a.Pod.Name, b.Pod.Name))
	})
	return pods
}
