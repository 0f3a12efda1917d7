package volumeops

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
)

type client = nomadclients.ClientInfo

func (s *Service) clientName(id string) string {
	c, _ := s.Clients.Client(id)
	return cmp.Or(c.Name, id)
}

// findClient takes a name, an ID, or the short ID that Nomad prints. For "", it returns the zero client.
func (s *Service) findClient(name string) (client, error) {
	const shortID = 8
	var found []client
	for _, c := range s.Clients.List() {
		if c.Name == name || len(name) >= shortID && strings.HasPrefix(c.ID, name) {
			found = append(found, c)
		}
	}
	switch {
	case name == "":
		return client{}, nil
	case len(found) == 0:
		return client{}, fmt.Errorf("there is no Nomad client %q: see volume list, or nomad node status", name)
	case len(found) > 1:
		return client{}, fmt.Errorf("several Nomad clients match %q: use an ID, such as %s", name, found[0].ID)
	}
	return found[0], nil
}

// pools returns the virtual nodes that contain a client.
func (s *Service) pools(c client) (names []string) {
	for _, n := range s.Nodes {
		if n.Name == n.Pool && n.Has(c) {
			names = append(names, n.Name)
		}
	}
	return names
}

func (s *Service) node(name string) (n Node, ours bool) {
	if i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Name == name }); i >= 0 {
		return s.Nodes[i], true
	}
	return n, false
}

// checkAgent returns an error with the fix, if Nomad tells that a client has no agent.
func (s *Service) checkAgent(id string) error {
	switch c, ok := s.Clients.Client(id); {
	case !ok:
		return fmt.Errorf("client %s is gone from Nomad: start the machine, and if it has a new ID, run volume adopt", id)
	case c.Status != api.NodeStatusReady:
		return fmt.Errorf("client %s is %s: start it", c.Name, c.Status)
	case c.Agent == "" && !c.Eligible:
		return fmt.Errorf("a drain has stopped the agent of client %s: run `nomad node eligibility -enable %s`, "+
			"repeat this command, and drain the client afterwards", c.Name, c.ID)
	}
	return nil
}

// checkOpen returns why a client takes no new volumes, or nil.
func (s *Service) checkOpen(c client) error {
	switch {
	case len(s.pools(c)) == 0:
		return fmt.Errorf("client %s belongs to no virtual node", c.Name)
	case !c.Eligible:
		return fmt.Errorf("client %s is not eligible in Nomad", c.Name)
	}
	return s.checkAgent(c.ID)
}
