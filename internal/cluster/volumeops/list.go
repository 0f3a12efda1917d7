package volumeops

import (
	"context"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *session) list(ctx context.Context) (r volumeapi.Result, err error) {
	now, err := c.compare(ctx, c.Namespace)
	if err != nil {
		return r, err
	} else if c.Found {
		return r, c.listFound(ctx, now)
	}
	volumes, err := c.selected(ctx, now.inventory)
	if err != nil {
		return r, err
	}
	c.inspect(ctx, volumes...)
	for _, v := range volumes {
		c.pointToData(now, v)
		c.tell(volumeapi.Message{Claim: new(c.describe(v))})
	}
	return r, c.listFound(ctx, now)
}

// selected returns the volumes that the request names, by their claims or by their client.
func (c *session) selected(ctx context.Context, in *inventory) (volumes []*volume, err error) {
	from, err := c.findClient(c.From)
	if err != nil {
		return nil, err
	}
	if err := c.checkNamed(ctx, in.volumes); err != nil {
		return nil, err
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
