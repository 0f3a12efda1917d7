// Package diskwatch ends the disk pressure of Nomad clients. It frees what nobody uses, and then evicts one pod after
// the other while that helps. The agent measures, and the Fleet decides.
package diskwatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// diskInterval is the pause between two checks of a client's disk, as on a kubelet.
	diskInterval = 10 * time.Second
	// diskRetry is the pause while the agent is not connected, or while an eviction is in progress.
	diskRetry = time.Second
	// diskTimeout limits one check, which may measure all pods of the client.
	diskTimeout = 7 * time.Minute
	// freeTimeout is how long an ended pod that still has files delays the next eviction.
	freeTimeout = time.Minute
)

// MessageLowOn begins the kubelet's message for a pod that is evicted because of a shortage.
const MessageLowOn = "The node was low on resource: "

// Pod is a pod with an allocation on the client.
type Pod struct {
	*corev1.Pod
	Alloc *api.Allocation
	VM    bool
	// HasFiles is true until the directory of the allocation is gone.
	HasFiles bool
	Claims   map[string]translate.Claim
	// Dirs returns where a volume can be on the client.
	Dirs func(*corev1.PersistentVolumeSpec) []string
}

// Watch looks after the disk of one client. Each client has its own goroutine, so a slow one delays no other. All
// exported fields are required.
type Watch struct {
	Client   string
	Fleet    *fleet.Fleet
	Agents   podagents.Agents
	Disks    func(ctx context.Context, client string, containers bool) (agentapi.Disks, error)
	Clock    clock.PassiveClock
	Recorder record.EventRecorder
	Log      hclog.Logger
	// Nodes returns the names of the Nodes that represent the client, and Pods its pods.
	Nodes func() []string
	Pods  func() []Pod
	// HasNode reports whether Nodes has any. It is much cheaper in a large fleet.
	HasNode func() bool
	// Evict lets the next pass end a pod. Evicted is true from then on, and also for a pod that exceeds a limit.
	Evict   func(pod types.UID, message string)
	Evicted func(*corev1.Pod) bool
	// Free deletes the files of an allocation that has ended.
	Free func(context.Context, *api.Allocation)
	// Relieved is called when the client takes new pods again.
	Relieved func()

	// freeing has the time at which the watch began to wait for the files of each evicted or finished pod.
	freeing map[types.UID]time.Time
	// measuredClaims has the latest result of [Watch.measureClaims], by pod.
	measuredClaims map[types.UID][]fleet.Claim
	last           sample
	// warned is true if an event has said that evictions cannot end this shortage.
	warned bool
}

// Run checks the disk until the client is gone or ctx ends.
func (w *Watch) Run(ctx context.Context) {
	w.freeing = map[types.UID]time.Time{}
	for pause := time.Duration(0); timeutil.Sleep(ctx, pause); {
		if _, gone := w.Fleet.Client(w.Client); gone {
			return
		}
		if pause = diskRetry; !w.Fleet.AgentConnected(w.Client) {
			continue
		}
		checkCtx, cancel := context.WithTimeout(ctx, diskTimeout)
		evicting, err := w.check(checkCtx)
		cancel()
		if err != nil && ctx.Err() == nil {
			w.Log.Warn("checking the disk of a client failed", "client", w.Client, "error", err)
		}
		if !evicting {
			pause = diskInterval
		}
	}
}

// check takes the next step against a shortage, if there is one. It reports whether an eviction is in progress.
func (w *Watch) check(ctx context.Context) (evicting bool, err error) {
	defer panics.Recover(&err)
	if !w.HasNode() {
		return false, nil
	}
	s, _, err := w.observe(ctx, false)
	if s == nil {
		clear(w.freeing)
		w.last, w.warned = sample{}, false
		return false, err
	}
	if removed, err := w.removeImages(ctx, s); removed || err != nil {
		return removed, err
	}
	if w.reclaim(ctx, w.Pods()) {
		return true, nil
	}
	s, usage, err := w.observe(ctx, true)
	if s == nil {
		return false, err
	}
	if err := w.measureClaims(ctx, s, w.Pods()); err != nil {
		return false, err
	}
	return w.evictFirst(s, usage, w.Pods()), nil
}

// removeImages lets the agent delete unused images. It reports whether there were any.
func (w *Watch) removeImages(ctx context.Context, s *fleet.Shortage) (bool, error) {
	n, err := w.Agents.RemoveImages(ctx, w.Client, s.FileSystem)
	if n > 0 {
		w.recordOnNodes(corev1.EventTypeNormal, "ClientDeletedImages", fmt.Sprintf("has deleted unused images: %d", n))
	}
	return n > 0, err
}

// evictFirst evicts the pod that must go first. It returns false if no eviction helps, or if only the next measurement
// can tell.
func (w *Watch) evictFirst(s *fleet.Shortage, usage map[string]agentapi.DiskUsage, pods []Pod) bool {
	consumers, compared := w.consumers(s, usage, pods)
	suspect := func(c fleet.Consumer) bool { return slices.ContainsFunc(c.Claims, s.Oversized) }
	if !compared && slices.ContainsFunc(consumers, suspect) {
		return false
	}
	victim, ok := s.Victim(consumers)
	if ok {
		w.evict(s, victim)
	} else if compared && !w.warned {
		w.warned = true
		w.recordOnNodes(corev1.EventTypeWarning, "EvictionCannotHelp", fmt.Sprintf(
			"keeps its pods, because they use too little of %s: make room there (docs/runbooks/disk-pressure.md)", s.Path))
	}
	return ok
}

// observe passes the agent's report to the Fleet, and announces the start and the end of disk pressure.
func (w *Watch) observe(
	ctx context.Context, containers bool,
) (*fleet.Shortage, map[string]agentapi.DiskUsage, error) {
	disks, err := w.Disks(ctx, w.Client, containers)
	if err != nil {
		return nil, nil, err
	}
	w.sendReserve(ctx, disks)
	had := w.Fleet.HasDiskPressure(w.Client)
	s := w.Fleet.ObserveDisks(w.Client, disks.FileSystems)
	switch has := w.Fleet.HasDiskPressure(w.Client); {
	case s != nil && !had:
		w.recordOnNodes(corev1.EventTypeWarning, "ClientHasDiskPressure", fmt.Sprintf("gets no new pods: %s is low on %s",
			s.Path, s))
	case had && !has:
		w.recordOnNodes(corev1.EventTypeNormal, "ClientHasNoDiskPressure", "gets new pods again")
		w.Relieved()
	}
	return s, disks.Containers, nil
}

// reclaim deletes the files of the client's finished pods. It reports whether an ended pod has yet to free its files.
func (w *Watch) reclaim(ctx context.Context, pods []Pod) (wait bool) {
	for _, p := range pods {
		leftOver := p.HasFiles && podview.Finished(p.Pod) && p.Alloc.ClientTerminalStatus()
		if leftOver {
			w.Free(ctx, p.Alloc)
		}
		if leftOver || w.Evicted(p.Pod) && (p.HasFiles || !p.Alloc.ClientTerminalStatus()) {
			if w.freeing[p.UID].IsZero() {
				w.freeing[p.UID] = w.Clock.Now()
			}
			wait = wait || w.Clock.Since(w.freeing[p.UID]) < freeTimeout
		}
	}
	return wait
}

// evict evicts a pod with the message of a kubelet.
func (w *Watch) evict(s *fleet.Shortage, c fleet.Consumer) {
	used, request := s.Usage(c)
	usage := fmt.Sprintf("%d inodes", used)
	if !s.OfInodes {
		usage = fmt.Sprintf("%dKi, request is %s", used>>10, resource.NewQuantity(request, resource.BinarySI))
	}
	message := fmt.Sprintf("%s%s The pod was using %s.", MessageLowOn, s, usage)
	var why string
	for _, u := range c.Containers {
		for _, reason := range u.Unmeasured {
			why = max(why, reason)
		}
	}
	message += CannotMeasure(why)
	if claim, ok := s.Overflowing(c); ok {
		message += fmt.Sprintf(" Its claim %q was above its size of %s with %dKi in %d inodes, and was still growing.%s",
			claim.Name, resource.NewQuantity(claim.Size, resource.BinarySI), claim.Bytes>>10, claim.Inodes,
			CannotMeasure(claim.Unmeasured))
	}
	w.Evict(c.Pod.UID, message)
}

// recordOnNodes records an event about the client on its virtual nodes. The text continues "Nomad client NAME".
func (w *Watch) recordOnNodes(kind, reason, text string) {
	client, _ := w.Fleet.Client(w.Client)
	for _, name := range w.Nodes() {
		// kubectl describe finds the events of a Node by this UID.
		node := &corev1.ObjectReference{Kind: "Node", Name: name, UID: types.UID(name)}
		w.Recorder.Eventf(node, kind, reason, "Nomad client %s %s", client.Name, text)
	}
}

// CannotMeasure returns the sentence that adds to a message why a directory cannot be measured, or "".
func CannotMeasure(why string) string {
	if why == "" {
		return ""
	}
	return " It cannot be measured: " + why + "."
}
