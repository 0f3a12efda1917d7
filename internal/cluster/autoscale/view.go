package autoscale

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file turns the state of the cluster into a [problem], and reports the solution.

const (
	// stuckAfter is when a pod becomes [load.stuck]. The schedulers have rules that the calculation lacks.
	stuckAfter = time.Minute
	// eventsPerRound stays below what the recorder can send. It would drop the rest.
	eventsPerRound = 10
	readTimeout    = 10 * time.Second
)

// view is a pool at one moment.
type view struct {
	*pool
	now      time.Time
	profile  translate.NodeProfile
	template *corev1.Node
	clients  map[string]*client
	// own is [problem.own]. homeless has the pods without a client, of all pools.
	own      []*load
	homeless []*corev1.Pod
	// exposed counts the clients with [risk.exposed], and chosen those with data that the Autoscaler waits for.
	exposed, chosen int
}

type client struct {
	bin
	kept, reachable bool
	// broken is true for an empty client that has been unready for [startPatience].
	broken bool
}

// look puts the pods on their clients.
func (s *Scaler) look(ctx context.Context, p *pool, pods []*corev1.Pod, now time.Time) *view {
	v := &view{pool: p, now: now, profile: p.Profile(), template: p.Template(), clients: map[string]*client{}}
	data := s.data()
	for _, c := range s.Clients.List() {
		if p.InPool(c) {
			others, risk := s.OtherJobs.On(c.ID), s.riskOf(c, data)
			if risk.exposed {
				v.exposed++
			}
			if c.Meta[ChosenMeta] != "" || risk.data && Chosen(c.LastDrain, c.Meta) {
				v.chosen++
			}
			v.clients[c.ID] = &client{
				bin: bin{
					info:   &c,
					free:   clientSize(c, others, v.profile.MHzPerCore, p.Config.PodsPerClient),
					closed: !c.Eligible || fleet.Unreachable(c) || s.Fleet.HasDiskPressure(c.ID),
				},
				kept:      others.Workloads > 0 || risk.data,
				reachable: !fleet.Unreachable(c),
			}
		}
	}
	for _, id := range s.forgotten(p, data) {
		v.clients[id] = &client{bin: bin{closed: true}, kept: true}
		v.exposed++
	}
	s.seat(ctx, v, pods)
	v.closeUnready()
	return v
}

// seat adds each pod to the client that it has or must get, or to the homeless.
func (s *Scaler) seat(ctx context.Context, v *view, pods []*corev1.Pod) {
	add := func(c *client, l *load) {
		c.add(l)
		if c.kept = true; v.Config.HasNode(l.pod.Spec.NodeName) {
			v.own = append(v.own, l)
		}
	}
	var unplaced []*corev1.Pod
	for _, pod := range pods {
		if id, pod := s.Fleet.Seat(pod); id == "" {
			unplaced = append(unplaced, pod)
		} else if c := v.clients[id]; c != nil {
			add(c, &v.state(pod).load)
		}
	}
	for _, pod := range unplaced {
		if id := s.clientOfClaims(ctx, pod); id == "" {
			v.homeless = append(v.homeless, pod)
		} else if c := v.clients[id]; c != nil {
			// Without room on its client, the pod runs nowhere. So it takes nothing from the others.
			if l := &v.state(pod).load; c.free.lacks(&l.size) == "" {
				add(c, l)
			}
		}
	}
}

// clientOfClaims returns the client that a pod must get because of a claim, or "".
func (s *Scaler) clientOfClaims(ctx context.Context, pod *corev1.Pod) (id string) {
	claims, _ := s.objects.claims.OfPod(ctx, pod) // without them, the pod starts nowhere
	for _, c := range claims {
		// A user can name any volume in a claim.
		if pv := c.Volume; pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == c.Claim.UID {
			id = cmp.Or(id, localpv.Client(pv))
		}
	}
	return id
}

// event is the event that a waiting pod gets.
type event struct {
	state           *podState
	reason, message string
}

// count calculates the numbers of all pools.
func (s *Scaler) count(ctx context.Context, now time.Time) (counts []count) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	pods, events := s.objects.listPods(), map[types.UID]event{}
	for _, p := range s.scaling {
		c, served := s.countPool(ctx, s.look(ctx, p, pods, now), events)
		counts = append(counts, c)
		pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return served[pod.UID] })
		maps.DeleteFunc(p.pods, func(_ types.UID, st *podState) bool { return st.seenAt.Before(now) })
	}
	sent := 0
	for _, e := range events {
		if e.state.reported != e.reason && sent < eventsPerRound {
			e.state.reported, sent = e.reason, sent+1
			s.Recorder.Event(e.state.load.pod, corev1.EventTypeNormal, e.reason, e.message)
		}
	}
	return counts
}

// countPool also returns the waiting pods that its number includes, and updates their events.
func (s *Scaler) countPool(ctx context.Context, v *view, events map[types.UID]event) (count, map[types.UID]bool) {
	n := &v.Config
	p := problem{newClient: newClientSize(n), own: v.own, limits: n.Limits.Quantities()}
	if n.NodePerClient {
		p.maxNodes = n.MaxClients
	}
	var present, empty, useless, broken int
	for _, id := range slices.Sorted(maps.Keys(v.clients)) {
		c := v.clients[id]
		if c.reachable {
			present++
		}
		switch {
		case c.kept:
			p.kept = append(p.kept, c.bin)
		case !c.closed:
			empty++
		case c.broken:
			broken++
		case c.reachable:
			useless++
		}
	}
	refuse := func(pod *corev1.Pod, why string) {
		events[pod.UID] = event{v.pods[pod.UID], "NoClientWanted",
			"A new Nomad client for virtual node " + n.Name + " would not help: " + why}
	}
	p.waiting = inTurns(s.waiting(ctx, v, empty > 0, refuse), &p.newClient)
	solved, served := p.solve(), map[types.UID]bool{}
	for l, why := range solved.refusal {
		refuse(l.pod, why)
		v.pods[l.pod.UID].unused.observe(v.now, false)
	}
	for l, i := range solved.client {
		st := v.pods[l.pod.UID]
		if i < len(p.kept) {
			st.roomSince = cmp.Or(st.roomSince, v.now)
		} else if !l.stuck {
			st.roomSince = time.Time{}
		}
		st.unused.observe(v.now, i >= len(p.kept) && i < len(p.kept)+empty)
		served[l.pod.UID] = true
		if delete(events, l.pod.UID); i >= len(p.kept)+empty {
			events[l.pod.UID] = event{st, "ClientWanted", "A new Nomad client is wanted for virtual node " + n.Name}
		}
	}
	if solved.clients > len(p.kept) {
		solved.clients += useless + min(broken, mostBroken) // the autoscaler counts them as machines
	}
	grows := solved.clients > len(p.kept)+empty+useless+broken
	if v.exposed > 0 {
		solved.clients = max(solved.clients, len(p.kept)+empty+useless+broken)
	}
	if v.peak == nil {
		v.peak = peak{present: v.now} // the previous leader may have needed them a moment ago
	}
	return count{
		node: n.Name, wanted: v.peak.observe(solved.clients, v.now, n.Autoscale.ScaleDownAfter.Duration), present: present,
		exposed: v.exposed, chosen: v.chosen,
		// The Autoscaler compares with the machines of the cloud. Dead ones and those that never joined can make any
		// number too low.
		withheld: v.exposed > 0 && !grows,
	}, served
}

// waiting returns the pods of [problem.waiting]. It calls refuse for the pods that wait in vain.
func (s *Scaler) waiting(ctx context.Context, v *view, anyEmpty bool, refuse func(*corev1.Pod, string)) (loads []*load) {
	for _, pod := range v.homeless {
		yes, bursting := waits(pod, &v.Config, v.now)
		if !yes {
			continue
		}
		st := v.state(pod)
		claims, err := s.objects.claims.OfPod(ctx, pod)
		if err != nil || bursting && !s.mayBurst(ctx, v, st, claims) {
			continue // kube-scheduler and the burst controller report these
		}
		why := st.refusal
		for _, c := range claims {
			why = cmp.Or(why, checkClaim(c, &v.Config, v.template))
		}
		if why = cmp.Or(why, st.unused.refusal(pod, v.now, anyEmpty)); why != "" {
			refuse(pod, why)
			continue
		}
		l := withKeeper(st.load, claims)
		l.stuck = !st.roomSince.IsZero() && v.now.Sub(st.roomSince) > stuckAfter
		loads = append(loads, l)
	}
	return loads
}

var errNoRoom = errors.New("no Nomad client has room for the claim's pod: the claim waits for a new one")

// Choose returns those of a virtual node's clients that have room for the pod of a new volume. Clients that are in use
// come first. Without autoscale, it returns the list unchanged.
func (s *Scaler) Choose(ctx context.Context, node string, claim types.NamespacedName, ids []string) ([]string, error) {
	if !s.Enabled() {
		return ids, nil
	}
	i := slices.IndexFunc(s.scaling, func(p *pool) bool { return p.Config.Name == node })
	if i < 0 {
		return ids, nil
	}
	if !s.informed() {
		return nil, errUninformed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v, need := s.look(ctx, s.scaling[i], s.objects.listPods(), time.Now()), &load{pod: &corev1.Pod{}}
	for _, pod := range v.homeless {
		if claims, _ := s.objects.claims.OfPod(ctx, pod); pod.Namespace == claim.Namespace &&
			slices.ContainsFunc(claims, func(c claimcheck.Storage) bool { return c.Claim.Name == claim.Name }) {
			need = withKeeper(v.state(pod).load, claims)
			break
		}
	}
	var used, empty []string
	for _, id := range ids {
		switch c := v.clients[id]; {
		case c == nil || !c.takes(need):
		case c.kept:
			used = append(used, id)
		default:
			empty = append(empty, id)
		}
	}
	if len(used)+len(empty) == 0 {
		return nil, errNoRoom
	}
	return append(used, empty...), nil
}

var errUninformed = errors.New("nomad-kubelet has not read the state of Nomad yet: run kubectl nomad status")
