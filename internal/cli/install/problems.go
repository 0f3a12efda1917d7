package install

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/doctor"
)

// MissingSettings returns the settings that Nomad's servers and clients lack for a configuration.
func (c *Clusters) MissingSettings(ctx context.Context, cfg *config.Config) *report.Report {
	asAdmin := *cfg
	asAdmin.Nomad = config.Nomad{} // the token and certificate files exist only in nomad-kubelet's pods
	asAdmin.VirtualNodes = slices.Clone(cfg.VirtualNodes)
	for i, vn := range cfg.VirtualNodes {
		if c.jobs.oversubscribed && vn.MemoryOversubscription == nil { // the plan may still have to turn it on
			asAdmin.VirtualNodes[i].MemoryOversubscription = new(true)
		}
	}
	return (&doctor.Doctor{Config: &asAdmin, Nomad: c.Nomad}).MissingSettings(ctx)
}

// WriteProblems prints what a plan leaves to the user: the missing settings, and the warnings.
func (c *Clusters) WriteProblems(w io.Writer, missing *report.Report) error {
	if len(missing.Checks) > 0 {
		fmt.Fprint(w, "This command does not change the following settings. Fix each \"fail\" yourself.\n"+
			"A client that has just restarted can still report its old settings.\n\n")
		if err := foldClients(missing).WriteText(w); err != nil {
			return err
		}
		fmt.Fprintln(w)
	}
	for _, warning := range c.Warnings {
		fmt.Fprintf(w, "WARNING: %s\n\n", warning)
	}
	return nil
}

// runUnlessRefused is [Plan.Run] for a plan that stops no pod and evicts no job. It only prints any other, and says why.
func (c *Clusters) runUnlessRefused(ctx context.Context, w io.Writer, p Plan, v *values, apply bool) error {
	room, full, err := c.jobs.check(ctx, v.config.VirtualNodes)
	if err != nil {
		return err
	}
	room.write(w)
	refusal := strings.TrimSpace(strings.Join(append(c.changes.refusals, full), "\n\n"))
	if refusal == "" {
		if err := p.Run(w, apply); err != nil {
			return fmt.Errorf("%w\nRun the command again to continue", err)
		}
		return nil
	}
	for _, step := range p {
		step.write(w)
	}
	if apply {
		return fmt.Errorf("nothing was changed:\n\n%s", refusal)
	}
	fmt.Fprintln(w)
	note{"Nothing was changed, and --apply would refuse this plan:", strings.Split(refusal, "\n")}.write(w)
	return nil
}

// foldClients lists the clients that have the same problems under one heading.
func foldClients(r *report.Report) *report.Report {
	type group struct {
		places []string
		checks []report.Check
	}
	var all, groups []*group
	for _, c := range r.Checks {
		if len(all) == 0 || all[len(all)-1].places[0] != c.Where {
			all = append(all, &group{places: []string{c.Where}})
		}
		last := all[len(all)-1]
		c.Where = ""
		last.checks = append(last.checks, c)
	}
	const prefix = "client "
	for _, g := range all {
		name, isClient := strings.CutPrefix(g.places[0], prefix)
		i := slices.IndexFunc(groups, func(o *group) bool {
			return isClient && strings.HasPrefix(o.places[0], prefix) && slices.Equal(o.checks, g.checks)
		})
		if i < 0 {
			groups = append(groups, g)
		} else {
			groups[i].places = append(groups[i].places, name)
		}
	}
	folded := &report.Report{}
	for _, g := range groups {
		for _, c := range g.checks {
			c.Where = strings.Join(g.places, ", ")
			folded.Add(c)
		}
	}
	return folded
}
