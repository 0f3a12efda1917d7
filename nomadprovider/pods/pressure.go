package pods

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// When the disk of a client is almost full, the controller frees what nobody uses, and then evicts one pod after the
// other while that helps. The agent measures, and the Fleet decides. The chosen pod ends like one that exceeds a limit;
// see disruption.go.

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

// The kubelet's messages for pods that end because of disk pressure.
const (
	messageLowOn    = "The node was low on resource: "
	messagePressure = "Pod was rejected: The node had condition: [DiskPressure]."
)

// diskWatch looks after the disk of one client. Each client has its own goroutine, so a slow one delays no other.
type diskWatch struct {
	*Controller
	client string
	// freeing has the time at which the watch began to wait for the files of each evicted or finished pod.
	freeing map[types.UID]time.Time
	// measuredClaims has the latest result of [diskWatch.measureClaims], by pod.
	measuredClaims map[types.UID][]fleet.Claim
	last           diskSample
	// warned is true if an event has said that evictions cannot end this shortage.
	warned bool
}

// watchDisk checks the disk of a client until the client is gone or ctx ends.
func (c *Controller) watchDisk(ctx context.Context, client string) {
	w := &diskWatch{Controller: c, client: client, freeing: map[types.UID]time.Time{}}
	for pause := time.Duration(0); timeutil.Sleep(ctx, pause); {
		if _, gone := c.Fleet.Client(client); gone {
			return
		}
		if pause = diskRetry; !c.Fleet.AgentConnected(client) {
			continue
		}
		checkCtx, cancel := context.WithTimeout(ctx, diskTimeout)
		evicting, err := w.check(checkCtx)
		cancel()
		if err != nil && ctx.Err() == nil {
			c.Log.Warn("checking the disk of a client failed", "client", client, "error", err)
		}
		if !evicting {
			pause = diskInterval
		}
	}
}

// check takes the next step against a shortage, if there is one. It reports whether an eviction is in progress.
func (w *diskWatch) check(ctx context.Context) (evicting bool, err error) {
	defer panics.Recover(&err)
	if !slices.ContainsFunc(w.Nodes, w.belongsTo) {
		return false, nil
	}
	s, _, err := w.observe(ctx, false)
	if s == nil {
		clear(w.freeing)
		w.last, w.warned = diskSample{}, false
		return false, err
	}
	if removed, err := w.removeImages(ctx, s); removed || err != nil {
		return removed, err
	}
	if w.reclaim(ctx, w.pods()) {
		return true, nil
	}
	s, usage, err := w.observe(ctx, true)
	if s == nil {
		return false, err
	}
	if err := w.measureClaims(ctx, s, w.pods()); err != nil {
		return false, err
	}
	return w.evictFirst(s, usage, w.pods()), nil
}

// removeImages lets the agent delete unused images. It reports whether there were any.
func (w *diskWatch) removeImages(ctx context.Context, s *fleet.Shortage) (bool, error) {
	n, err := w.agents.RemoveImages(ctx, w.client, s.FileSystem)
	if n > 0 {
		w.recordOnNodes(corev1.EventTypeNormal, "ClientDeletedImages", fmt.Sprintf("has deleted unused images: %d", n))
	}
	return n > 0, err
}

// evictFirst evicts the pod that must go first. It returns false if no eviction helps, or if only the next measurement
// can tell.
func (w *diskWatch) evictFirst(s *fleet.Shortage, usage map[string]agentapi.DiskUsage, pods []*pass) bool {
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
func (w *diskWatch) observe(
	ctx context.Context, containers bool,
) (*fleet.Shortage, map[string]agentapi.DiskUsage, error) {
	disks, err := w.Disks(ctx, w.client, containers)
	if err != nil {
		return nil, nil, err
	}
	w.sendReserve(ctx, disks)
	had := w.Fleet.HasDiskPressure(w.client)
	s := w.Fleet.ObserveDisks(w.client, disks.FileSystems)
	switch has := w.Fleet.HasDiskPressure(w.client); {
	case s != nil && !had:
		w.recordOnNodes(corev1.EventTypeWarning, "ClientHasDiskPressure", fmt.Sprintf("gets no new pods: %s is low on %s",
			s.Path, s))
	case had && !has:
		w.recordOnNodes(corev1.EventTypeNormal, "ClientHasNoDiskPressure", "gets new pods again")
		w.RequeueWaiting()
	}
	return s, disks.Containers, nil
}

// reclaim deletes the files of the client's finished pods. It reports whether an ended pod has yet to free its files.
func (w *diskWatch) reclaim(ctx context.Context, pods []*pass) (wait bool) {
	for _, p := range pods {
		hasFiles := len(w.runsOf(p.alloc)) > 0 // the agent forgets a container when its allocation's directory is gone
		leftOver := hasFiles && finished(p.pod) && p.alloc.ClientTerminalStatus()
		if leftOver {
			w.freeDisk(ctx, p.alloc)
		}
		if leftOver || w.evicted(p.pod) && (hasFiles || !p.alloc.ClientTerminalStatus()) {
			if w.freeing[p.pod.UID].IsZero() {
				w.freeing[p.pod.UID] = w.Clock.Now()
			}
			wait = wait || w.Clock.Since(w.freeing[p.pod.UID]) < freeTimeout
		}
	}
	return wait
}

// evict lets the next reconcile pass end a pod.
func (w *diskWatch) evict(s *fleet.Shortage, c fleet.Consumer) {
	used, request := s.Usage(c)
	usage := fmt.Sprintf("%d inodes", used)
	if !s.OfInodes {
		usage = fmt.Sprintf("%dKi, request is %s", used>>10, resource.NewQuantity(request, resource.BinarySI))
	}
	message := fmt.Sprintf("%s%s The pod was using %s.", messageLowOn, s, usage)
	var why string
	for _, u := range c.Containers {
		for _, reason := range u.Unmeasured {
			why = max(why, reason)
		}
	}
	message += cannotMeasure(why)
	if claim, ok := s.Overflowing(c); ok {
		message += fmt.Sprintf(" Its claim %q was above its size of %s with %dKi in %d inodes, and was still growing.%s",
			claim.Name, resource.NewQuantity(claim.Size, resource.BinarySI), claim.Bytes>>10, claim.Inodes,
			cannotMeasure(claim.Unmeasured))
	}
	w.shortages.swap(c.Pod.UID, message)
	w.enqueue(c.Pod.UID)
}

// evicted reports whether a pod is evicted or about to be, because of a shortage or a limit.
func (w *diskWatch) evicted(pod *corev1.Pod) bool {
	return pod.Status.Reason == reasonEvicted || w.shortages.get(pod.UID) != "" ||
		w.disruptions.get(pod.UID).reason == reasonEvicted
}

// pods returns the pods that have an allocation on the client.
func (w *diskWatch) pods() (all []*pass) {
	for _, uid := range w.jobs.UIDs() {
		entry, registered := w.jobs.Get(uid)
		if pod := w.pod(uid); pod != nil {
			if a := podAlloc(pod, entry); a != nil && a.NodeID == w.client {
				all = append(all, w.newPass(pod, entry, registered))
			}
		}
	}
	return all
}

// belongsTo reports whether a Node represents the client.
func (w *diskWatch) belongsTo(n Node) bool {
	client, _ := w.Fleet.Client(w.client)
	p := n.Profile()
	return p.Client == w.client || p.VirtualNode == "" && fleet.Member(client, &p)
}

// recordOnNodes records an event about the client on its virtual nodes. The text continues "Nomad client NAME".
func (w *diskWatch) recordOnNodes(kind, reason, text string) {
	client, _ := w.Fleet.Client(w.client)
	for name, n := range w.nodes {
		if !w.belongsTo(n) {
			continue
		}
		// kubectl describe finds the events of a Node by this UID.
		node := &corev1.ObjectReference{Kind: "Node", Name: name, UID: types.UID(name)}
		w.Recorder.Eventf(node, kind, reason, "Nomad client %s %s", client.Name, text)
	}
}
