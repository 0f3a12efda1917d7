package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"
)

const schedulerPath = "/v1/operator/scheduler/configuration"

// planOversubscription adds a step that turns on Nomad's memory oversubscription, if it is wanted and off. It reports
// whether all pools have the setting afterwards.
func (c *Clusters) planOversubscription(ctx context.Context, p *Plan, wanted bool) (bool, error) {
	pools, _, err := c.Nomad.NodePools().List(query(ctx, ""))
	if err != nil {
		return false, err
	}
	everywhere := !slices.ContainsFunc(pools, func(p *api.NodePool) bool {
		s := p.SchedulerConfiguration
		return s != nil && s.MemoryOversubscriptionEnabled != nil && !*s.MemoryOversubscriptionEnabled
	})
	// A write replaces all settings. The types of package api would drop those that only another version of Nomad has.
	var now struct{ SchedulerConfig map[string]json.RawMessage }
	const key = "MemoryOversubscriptionEnabled"
	meta, err := c.Nomad.Raw().Query(schedulerPath, &now, query(ctx, ""))
	if on := string(now.SchedulerConfig[key]) == "true"; err != nil || on || !wanted {
		return on && everywhere, err
	}
	if now.SchedulerConfig == nil {
		return false, errors.New("the scheduler of Nomad has no settings yet: run the command again")
	}
	now.SchedulerConfig[key] = json.RawMessage("true")
	p.add("turn on Nomad's memory oversubscription",
		"Without it, a container that has no memory limit is killed above its request, or above 128 MiB.\n"+
			"It applies to the whole region: your other jobs can then use memory up to their memory_max.\n"+
			"uninstall leaves it on. To leave it out, give install --no-oversubscription,\n"+
			"or set oversubscription: false in the values.",
		func() error {
			var answer api.SchedulerSetConfigurationResponse
			path := fmt.Sprintf("%s?cas=%d", schedulerPath, meta.LastIndex)
			_, err := c.Nomad.Raw().Write(path, now.SchedulerConfig, &answer, write(ctx, ""))
			if err == nil && !answer.Updated {
				err = errors.New("somebody else has changed the scheduler's settings: run the command again")
			}
			return err
		})
	return everywhere, nil
}
