package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *session) list(ctx context.Context) (r volumeapi.Result, err error) {
	in, err := c.inventory(ctx, c.Namespace)
	if err != nil {
		return r, err
	}
	volumes, err := c.selected(ctx, in)
	c.inspect(ctx, volumes...)
	for _, v := range volumes {
		c.tell(volumeapi.Message{Claim: new(c.describe(v))})
	}
	return r, err
}

// selected returns the volumes that the request names, by their claims or by their client.
func (c *session) selected(ctx context.Context, in *inventory) (volumes []*volume, err error) {
	from, err := c.findClient(c.From)
	if err != nil {
		return nil, err
	}
	for _, name := range c.Claims {
		if !slices.ContainsFunc(in.volumes, func(v *volume) bool { return v.claim.Name == name }) {
			_, err := c.volume(ctx, c.key(name))
			return nil, cmp.Or(err, fmt.Errorf("claim %s has just changed: try again", c.key(name)))
		}
	}
	for _, v := range in.volumes {
		if (len(c.Claims) == 0 || slices.Contains(c.Claims, v.claim.Name)) && (c.From == "" || v.client() == from.ID) {
			volumes = append(volumes, v)
		}
	}
	return volumes, nil
}

func (s *Service) describe(v *volume) volumeapi.Claim {
	d := volumeapi.Claim{
		Namespace: v.claim.Namespace, Name: v.claim.Name, Client: s.clientName(v.client()), ClientID: v.client(),
		Size: v.pv.Spec.Capacity.Storage().Value(),
	}
	if v.problem != nil {
		d.Status = v.problem.Error()
	} else {
		d.Used = &v.found.Bytes
	}
	for _, user := range s.users(v) {
		d.Pods = append(d.Pods, user.Pod.Name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.moves {
		if m.problem != nil && slices.ContainsFunc(m.Parts, func(p part) bool { return p.Volume == v.pv.Name }) {
			d.Status = "a move has not ended: " + m.problem.Error()
		}
	}
	for _, t := range s.tasks {
		if t.claim == v.key() {
			d.Status = "being " + string(t.activity)
		}
	}
	return d
}
