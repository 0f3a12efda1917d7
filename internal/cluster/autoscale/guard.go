package autoscale

import (
	"context"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
)

// The Autoscaler never gives a drain up, not even if an operator cancels it. It removes the machine as soon as nothing
// runs there, for whatever reason. Only its restart ends that wait, and Nomad does not show a restart. So the client's
// metadata remembers the drain, and the guard stays until an operator removes the mark.
const (
	// ChosenMeta is set on a client that the Autoscaler may still wait for.
	ChosenMeta = "nomad_kubelet_chosen"
	// markedDrainMeta is the start of the last drain for which ChosenMeta was set.
	markedDrainMeta = "nomad_kubelet_chosen_at"
)

// scrapeDelay is the time in which Prometheus notices that a pool must not shrink. It is its default scrape interval.
const scrapeDelay = time.Minute

// unmarkedDrain returns the value for markedDrainMeta if the last drain is the Autoscaler's and has no mark, or "".
func unmarkedDrain(last *api.DrainMetadata, meta map[string]string) string {
	if !byAutoscaler(last) {
		return ""
	}
	if start := last.StartedAt.UTC().Format(time.RFC3339); start != meta[markedDrainMeta] {
		return start
	}
	return ""
}

// Chosen reports whether the Autoscaler may be waiting to remove a client with this last drain and metadata.
func Chosen(last *api.DrainMetadata, meta map[string]string) bool {
	return meta[ChosenMeta] != "" || unmarkedDrain(last, meta) != ""
}

// markChosen remembers a drain of the Autoscaler. The next drain would replace Nomad's own record of it.
func (s *Scaler) markChosen(ctx context.Context, c nomadclients.ClientInfo) error {
	start := unmarkedDrain(c.LastDrain, c.Meta)
	if start == "" || c.Status != api.NodeStatusReady {
		return nil
	}
	s.Log.Warn("the Autoscaler waits to remove a client that must stay: restart it, see kubectl nomad status", "client", c.Name)
	return s.setMeta(ctx, c.ID, map[string]*string{ChosenMeta: new("true"), markedDrainMeta: &start})
}

// releaseGuard lets a guard end that Nomad has stopped, unless the Autoscaler waits for that. The command nomad node
// drain waits for it, too.
func (s *Scaler) releaseGuard(ctx context.Context, guard *api.AllocationListStub) error {
	q := (&api.QueryOptions{Namespace: guard.Namespace}).WithContext(ctx)
	n, _, err := s.Nomad.Nodes().Info(guard.NodeID, q) // the cache can be behind
	if err != nil || Chosen(n.LastDrain, n.Meta) {
		return err
	}
	q.Params = map[string]string{"no_shutdown_delay": "true"}
	_, err = s.Nomad.Allocations().Stop(&api.Allocation{ID: guard.ID}, q)
	return err
}

func (s *Scaler) setMeta(ctx context.Context, client string, meta map[string]*string) error {
	_, err := s.Nomad.Nodes().Meta().Apply(
		&api.NodeMetaApplyRequest{NodeID: client, Meta: meta}, (&api.QueryOptions{}).WithContext(ctx))
	return err
}
