package volumeops

import (
	"context"
	"errors"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// acceptDisk lets a client use the disk that is at the place of its volumes now.
func (c *session) acceptDisk(ctx context.Context) (r volumeapi.Result, err error) {
	if c.Namespace != "" || c.From == "" { // so the user has the permission for all namespaces
		return r, errors.New("name one client, and no namespace")
	}
	on, err := c.findClient(c.From)
	if err != nil {
		return r, err
	}
	l, err := c.listing(ctx, on.ID)
	if err != nil {
		return r, err
	}
	in, err := c.inventory(ctx, "")
	if err != nil {
		return r, err
	}
	var disk localpv.Survey
	disk.Add(on.ID, l.Volumes)
	plan := func(format string, args ...any) { c.tell(volumeapi.Message{Action: fmt.Sprintf(format, args...)}) }
	if l.Refusal == "" {
		c.note("Client %s does not refuse its disk.", on.Name)
	}
	plan("accept the disk that %s has now, with %d volumes", on.Name, len(l.Volumes))
	for _, v := range in.volumes {
		if disk.Lacks(localpv.PlaceOf(v.pv)) {
			plan("claim %s has no data on this disk", v.key())
		}
	}
	for _, pv := range in.unclaimed {
		if disk.Lacks(localpv.PlaceOf(pv)) {
			plan("PersistentVolume %s has no data on this disk", pv.Name)
		}
	}
	if !c.Apply {
		return r, nil
	}
	_, err = c.ask(ctx, on.ID, volumeapi.Order{Action: volumeapi.Accept})
	c.Catalog.queue.Add(on.ID)
	return r, err
}
