package pods

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// When the disk of a client is almost full, the controller evicts one pod after the other, as a kubelet does. The agent
// measures, and the Fleet decides. The chosen pod ends like one that exceeds a limit; see disruption.go.

const (
	// diskInterval is the pause between two checks of a client's disk, as on a kubelet.
	diskInterval = 10 * time.Second
	// diskRetry is the pause while the agent is not connected, or while an eviction is in progress.
	diskRetry = time.Second
	// diskTimeout limits one check, which may measure all pods of the client.
	diskTimeout = 5 * time.Minute
	// freeTimeout is how long an evicted pod that still has files delays the next eviction.
	freeTimeout = time.Minute
)

// The kubelet's messages for pods that end because of disk pressure.
const (
	messageLowOn    = "The node was low on resource: "
	messagePressure = "Pod was rejected: The node had condition: [DiskPressure]."
)

// ownFault reports whether the pod is evicted for exceeding one of its own limits.
func (d disruption) ownFault() bool {
	return d.reason == reasonEvicted && !strings.HasPrefix(d.message, messageLowOn) && d.message != messagePressure
}

// diskWatch looks after the disk of one client. Each client has its own goroutine, so a slow one delays no other.
type diskWatch struct {
	*Controller
	client string
	// freeing has the time at which the watch began to wait for the files of each evicted pod.
	freeing map[types.UID]time.Time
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
func (w *diskWatch) check(ctx context.Context) (evicting bool, _ error) {
	if !slices.ContainsFunc(w.Nodes, w.belongsTo) {
		return false, nil
	}
	if s, _, err := w.observe(ctx, false); s == nil {
		clear(w.freeing)
		return false, err
	}
	if w.reclaim(ctx, w.pods()) {
		return true, nil
	}
	s, usage, err := w.observe(ctx, true)
	if s == nil {
		return false, err
	}
	return w.evictFirst(s, usage, w.pods()), nil
}

// evictFirst evicts the pod that ranks first. It returns false if no pod may be evicted.
func (w *diskWatch) evictFirst(s *fleet.Shortage, usage map[string]agentapi.DiskUsage, pods []*pass) bool {
	var consumers []fleet.Consumer
	for _, p := range pods {
		// A VM has disks of fixed sizes, and may fill them.
		if p.driver != translate.DriverDocker || finished(p.pod) || p.alloc.ClientTerminalStatus() || w.evicted(p.pod) {
			continue
		}
		consumer := fleet.Consumer{Pod: p.pod}
		for _, name := range containerNames(p.alloc) {
			consumer.Containers = append(consumer.Containers, usage[name])
		}
		consumers = append(consumers, consumer)
	}
	ranked := s.Rank(consumers)
	if len(ranked) > 0 {
		w.evict(s, ranked[0])
	}
	return len(ranked) > 0
}

// observe passes the agent's report to the Fleet, and announces the start and the end of disk pressure.
func (w *diskWatch) observe(
	ctx context.Context, containers bool,
) (*fleet.Shortage, map[string]agentapi.DiskUsage, error) {
	disks, err := w.Disks(ctx, w.client, containers)
	if err != nil {
		return nil, nil, err
	}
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

// reclaim deletes the files of the client's finished pods. It reports whether an evicted pod has yet to free its files.
func (w *diskWatch) reclaim(ctx context.Context, pods []*pass) (wait bool) {
	for _, p := range pods {
		hasFiles := len(w.runsOf(p.alloc)) > 0 // the agent forgets a container when its allocation's directory is gone
		if hasFiles && finished(p.pod) && p.alloc.ClientTerminalStatus() {
			w.freeDisk(ctx, p.alloc)
		}
		if w.evicted(p.pod) && (hasFiles || !p.alloc.ClientTerminalStatus()) {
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
	w.withState(c.Pod.UID, func(s *podState) { s.shortage = message })
	w.enqueue(c.Pod.UID)
}

// evicted reports whether a pod is evicted or about to be, because of a shortage or a limit.
func (w *diskWatch) evicted(pod *corev1.Pod) bool {
	is := pod.Status.Reason == reasonEvicted
	w.withState(pod.UID, func(s *podState) { is = is || s.shortage != "" || s.disruption.reason == reasonEvicted })
	return is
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
