package volumeops

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

const (
	// listTimeout is how long a client may take to list its volumes.
	listTimeout = 10 * time.Second
	// maxListing is enough for 200,000 volumes on one client.
	maxListing = 64 << 20
)

// listing asks a client for its volumes.
func (s *Service) listing(ctx context.Context, client string) (l volumeapi.Listing, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	conn, _, err := s.order(ctx, client, volumeapi.Order{Action: volumeapi.Enumerate})
	if err == nil {
		err = json.NewDecoder(io.LimitReader(conn.Archive(), maxListing)).Decode(&l)
	}
	return l, err
}

// stored is [Service.listing] for those who need the right disk.
func (s *Service) stored(ctx context.Context, client string) ([]volumeapi.Stored, error) {
	l, err := s.listing(ctx, client)
	if err == nil && l.Refusal != "" {
		err = fmt.Errorf("client %s: %s", s.clientName(client), l.Refusal)
	}
	return l.Volumes, err
}

// mayStore reports whether a client can have volumes. One without an agent can if a drain has stopped that, or
// if Nomad is about to start it, as after the end of a drain.
func (s *Service) mayStore(c client) bool {
	return len(s.pools(c)) > 0 && (c.Agent != "" || !c.Eligible || !c.LacksRuntime)
}

// A survey has what the clients have said just now.
type survey struct {
	localpv.Survey
	// silent has the error of each client that has not listed its volumes.
	silent map[string]error
}

func (s *Service) survey(ctx context.Context) *survey {
	all := &survey{silent: map[string]error{}}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(32)
	for _, c := range s.Clients.List() {
		if !s.mayStore(c) {
			continue
		}
		g.Go(func() error {
			volumes, err := s.stored(ctx, c.ID)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				all.silent[c.ID] = err
			} else {
				all.Add(c.ID, volumes)
			}
			return nil
		})
	}
	_ = g.Wait()
	return all
}

// warnSilent tells the user that a survey is incomplete.
func (c *session) warnSilent(all *survey) {
	const shown = 3
	ids := slices.Sorted(maps.Keys(all.silent))
	for _, id := range ids[:min(len(ids), shown)] {
		c.note("Warning: the data of a client is unknown: %v.", all.silent[id])
	}
	if len(ids) > shown {
		c.note("Warning: the data of %d more clients is unknown.", len(ids)-shown)
	}
}
