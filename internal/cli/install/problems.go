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

// writePreface prints what precedes the steps of a plan, the most urgent first. If the plan would stop a pod or evict
// a job, refusal says so.
func (c *Clusters) writePreface(
	ctx context.Context, w io.Writer, v *values, missing *report.Report, notes []note, apply bool,
) (refusal string, err error) {
	room, full, err := c.jobs.check(ctx, v.config.VirtualNodes)
	if err != nil {
		return "", err
	}
	refusal = strings.TrimSpace(strings.Join(append(c.changes.refusals, full), "\n\n"))
	if refusal != "" && !apply { // otherwise, it is the command's error
		note{title: "--apply would refuse this plan:", lines: strings.Split(refusal, "\n")}.write(w)
	}
	if len(missing.Checks) > 0 {
		fmt.Fprint(w, "This command does not change the following settings. Fix each \"fail\" yourself.\n"+
			"A client that has just restarted can still report its old settings.\n\n")
		if err := missing.WriteUrgentFirst(w); err != nil {
			return "", err
		}
		fmt.Fprintln(w)
	}
	for _, warning := range c.Warnings {
		fmt.Fprintf(w, "WARNING: %s\n\n", warning)
	}
	for _, needsAction := range []bool{true, false} {
		for _, n := range append([]note{room}, notes...) {
			if n.needsAction == needsAction {
				n.write(w)
			}
		}
	}
	return refusal, nil
}

// runUnlessRefused is [Plan.Run] for a plan without a refusal. It only prints any other.
func (p Plan) runUnlessRefused(w io.Writer, refusal string, apply bool) error {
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
	fmt.Fprintln(w, "Nothing was changed, and --apply would refuse this plan. The reason is at the top.")
	return nil
}
