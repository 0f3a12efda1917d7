package nomadclients

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/nomad/api"
)

// A purge by an operator and Nomad's garbage collection leave the same state behind. But the latter takes only clients
// that are down. So a client was purged if it vanishes, under observation, without having been down.

// longestGap is the longest time between two lists that still counts as observation.
const longestGap = 3 * pingInterval

type purges struct {
	// alive has the clients of the last list. The value is false if one was down then, or has been since.
	alive  map[string]bool
	listed time.Time
	purged map[string]bool
}

func (p *purges) sawDown(id string) {
	if p.alive[id] {
		p.alive[id] = false
	}
}

func (p *purges) removed(id string, purged bool) {
	delete(p.alive, id)
	if delete(p.purged, id); purged {
		if p.purged == nil {
			p.purged = map[string]bool{}
		}
		p.purged[id] = true
	}
}

// observe compares a list with the previous one. asked and answered are the times of its request.
func (p *purges) observe(stubs []*api.NodeListStub, asked, answered time.Time, streaming bool) {
	if asked.Before(p.listed) {
		return
	}
	alive := make(map[string]bool, len(stubs))
	for _, s := range stubs {
		alive[s.ID] = s.Status != api.NodeStatusDown
		delete(p.purged, s.ID)
	}
	for id, was := range p.alive {
		if _, exists := alive[id]; !exists {
			p.removed(id, was && streaming && answered.Sub(p.listed) <= longestGap)
		}
	}
	p.alive, p.listed = alive, asked
}

// listStubs lists the clients, and notes which have vanished.
func (c *Clients) listStubs(ctx context.Context) ([]*api.NodeListStub, *api.QueryMeta, error) {
	c.mu.Lock()
	asked, before := c.clock.Now(), c.index
	c.mu.Unlock()
	stubs, meta, err := c.nomad.Nodes().List((&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return nil, nil, err
	}
	if meta.LastIndex < before && c.WentBack != nil {
		// The missing clients were not purged, and must not count as gone before the controllers have stopped.
		c.log.Warn("Nomad's clients have gone back in time")
		c.WentBack()
		return nil, nil, errors.New("the list is older than an earlier one")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index = max(c.index, meta.LastIndex)
	c.purges.observe(stubs, asked, c.clock.Now(), c.streamErr == nil)
	for id, info := range c.byID {
		if info.Status == api.NodeStatusDown { // its event can be newer than the list
			c.purges.sawDown(id)
		}
	}
	return stubs, meta, nil
}

// Purged reports whether an operator has certainly removed a client that Nomad no longer has.
func (c *Clients) Purged(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.purges.purged[id]
}
