package nomadwatch

import (
	"context"
	"maps"
	"slices"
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
	last    answer
}

// answer has the results of all checks of an allocation.
type answer struct {
	results []result
	// changes is 0 before the first answer. It grows when a result comes, goes or changes its health.
	changes int
}

// result is the last result of a check, without its output.
type result struct {
	id, task, service, check string
	time                     int64
	health                   Health
}

// replace changes the allocations that one reader needs.
func (c *checks) replace(before, now map[allocation]revision) {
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

// answers returns the last answers for a reader's allocations.
func (c *checks) answers(allocations map[allocation]revision) map[allocation]answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	answers := map[allocation]answer{}
	for a := range allocations {
		answers[a] = c.clients[a.client][a].last
	}
	return answers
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
		r.last = r.last.next(statuses)
		return nil
	})
}

// next returns the answer that follows a.
func (a answer) next(statuses api.AllocCheckStatuses) answer {
	next := answer{changes: a.changes}
	for _, id := range slices.Sorted(maps.Keys(statuses)) {
		s := statuses[id]
		r := result{id: id, task: s.Task, service: s.Service, check: s.Check, time: s.Timestamp, health: Unhealthy}
		switch s.Status {
		case "success":
			r.health = Healthy
		case "pending": // also after a restart of the client
			r.health = Unknown
		}
		next.results = append(next.results, r)
	}
	same := func(a, b result) bool { return a.id == b.id && a.health == b.health }
	if a.changes == 0 || !slices.EqualFunc(a.results, next.results, same) {
		next.changes++
	}
	return next
}
