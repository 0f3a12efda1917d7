package controller

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/consulwatch"
)

// consulQuery selects the instances of a service in Consul. A non-empty tag selects only the instances with that tag.
type consulQuery struct{ service, tag string }

func (q consulQuery) String() string {
	if q.tag == "" {
		return q.service
	}
	return q.service + " with tag " + q.tag
}

// consulWatches runs one Consul watch for each distinct query. For [ImportAll], it also watches the list of all service
// names in Consul.
type consulWatches struct {
	consul *api.Client
	log    hclog.Logger
	// trigger fires whenever Consul returns new data.
	trigger trigger

	mu        sync.Mutex // protects the fields below, and the watches
	instances map[consulQuery]*watch[[]*api.ServiceEntry]
	names     *watch[map[string][]string]
	failedAt  time.Time
}

// A watch is a Consul query that repeats in the background. It keeps the last successful answer.
type watch[T any] struct {
	stop      context.CancelFunc
	answer    T
	answered  bool
	lastError string
}

// get returns the last answer from Consul, or false if there is none yet.
func (w *watch[T]) get() (answer T, ok bool) {
	if w == nil {
		return answer, false
	}
	return w.answer, w.answered
}

// set makes sure that exactly one watch runs for each of the queries, and stops the watches of all other queries. If
// allNames is true, it also watches the list of all service names.
func (c *consulWatches) set(ctx context.Context, queries map[consulQuery]bool, allNames bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for q, w := range c.instances {
		if !queries[q] {
			w.stop()
			delete(c.instances, q)
		}
	}
	for q := range queries {
		if c.instances[q] == nil {
			// Also read unhealthy instances. Otherwise an unhealthy Consul service would look like a deleted one.
			query := func(o *api.QueryOptions) ([]*api.ServiceEntry, *api.QueryMeta, error) {
				return c.consul.Health().Service(q.service, q.tag, false, o)
			}
			c.instances[q] = startWatch(ctx, c, q.service, query)
		}
	}
	switch {
	case allNames && c.names == nil:
		c.names = startWatch(ctx, c, "the names of all services", c.consul.Catalog().Services)
	case !allNames && c.names != nil:
		c.names.stop()
		c.names = nil
	}
}

// startWatch repeats the query in the background. After an error, the watch keeps its last answer, so that the importer
// keeps the endpoints.
func startWatch[T any](ctx context.Context, c *consulWatches, what string,
	query func(*api.QueryOptions) (T, *api.QueryMeta, error)) *watch[T] {
	ctx, stop := context.WithCancel(ctx)
	w := &watch[T]{stop: stop}
	go consulwatch.RunComplete(ctx, query, func(answer T, err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil {
			if w.lastError != err.Error() {
				c.log.Warn("reading from Consul failed, keeping imported services", "what", what, "error", err)
			}
			w.lastError, c.failedAt = err.Error(), time.Now()
			return
		}
		w.lastError, w.answer, w.answered = "", answer, true
		c.trigger.fire()
	})
	return w
}

// entries returns the instances for the query, and false if there is no answer yet.
func (c *consulWatches) entries(q consulQuery) ([]*api.ServiceEntry, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.instances[q].get()
}

// serviceNames returns a map whose keys are the names of all services in Consul. It returns false if Consul has not
// answered yet.
func (c *consulWatches) serviceNames() (map[string][]string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.names.get()
}

// lastFailure returns the time of the last failed query, or zero if there was none.
func (c *consulWatches) lastFailure() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failedAt
}
