package nomadwatch

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
)

// checks asks clients for the results of checks, through the servers. Each client has one goroutine, so one that hangs
// takes one connection, and delays neither other clients nor the registrations.
type checks struct {
	nomad    *api.Client
	log      hclog.Logger
	interval time.Duration
	gate     gate

	mu sync.Mutex
	// clients has an entry for as long as the client's goroutine runs.
	clients map[string]map[allocation]*results
}

// results is the last answer for an allocation. It stays while the client does not answer, because tasks outlive a
// restart of Nomad.
type results struct {
	readers int
	// worst has the worst result of each service with checks. It is nil before the first answer.
	worst map[string]Health
}

// anyService is the key in results.worst for checks whose service has a variable in its name.
const anyService = ""

// replace changes the allocations that one reader needs.
func (c *checks) replace(before, now map[allocation]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for a := range now {
		if c.clients[a.client] == nil {
			c.clients[a.client] = map[allocation]*results{}
			go c.poll(a.client)
		}
		if c.clients[a.client][a] == nil {
			c.clients[a.client][a] = &results{}
		}
		c.clients[a.client][a].readers++
	}
	for a := range before {
		if c.clients[a.client][a].readers--; c.clients[a.client][a].readers == 0 {
			delete(c.clients[a.client], a)
		}
	}
}

// health returns what the checks say about a service in a reader's allocations.
func (c *checks) health(allocations map[allocation]bool, service string) map[allocation]Health {
	c.mu.Lock()
	defer c.mu.Unlock()
	health := map[allocation]Health{}
	for a := range allocations {
		if worst := c.clients[a.client][a].worst; worst != nil {
			health[a] = max(worst[service], worst[anyService])
		}
	}
	return health
}

// poll asks a client until no reader needs its allocations. Nothing cancels a request; see clientTimeout.
func (c *checks) poll(client string) {
	for failing := false; ; time.Sleep(c.interval) {
		c.mu.Lock()
		allocations := maps.Clone(c.clients[client])
		if len(allocations) == 0 {
			delete(c.clients, client)
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
		var failure error
		for a, r := range allocations {
			if err := c.ask(a, r); err != nil {
				failure = err
			}
		}
		if failure != nil && !failing {
			c.log.Warn("reading checks failed, keeping their last results", "client", client, "error", failure)
		}
		failing = failure != nil
	}
}

func (c *checks) ask(a allocation, r *results) error {
	return c.gate.pass(context.Background(), a.client, a.namespace, func(q *api.QueryOptions) error {
		c.mu.Lock()
		needed := r.readers > 0
		c.mu.Unlock()
		if !needed {
			return nil
		}
		statuses, err := c.nomad.Allocations().Checks(a.id, q)
		if err != nil {
			return err
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		r.worst = worstOf(statuses)
		return nil
	})
}

func worstOf(statuses api.AllocCheckStatuses) map[string]Health {
	worst := map[string]Health{}
	for _, s := range statuses {
		if strings.Contains(s.Service, "${") {
			s.Service = anyService
		}
		switch s.Status {
		case "success":
		case "pending": // also after a restart of the client
			worst[s.Service] = max(worst[s.Service], Unknown)
		default:
			worst[s.Service] = Unhealthy
		}
	}
	return worst
}
