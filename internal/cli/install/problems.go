package install

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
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

func isLeftOut(c report.Check) bool { return c.SkippedClient != "" || c.What == checkDownNodes }

// leftOut returns the checks that name machines for which install does not wait.
func leftOut(r *report.Report) *report.Report {
	return &report.Report{Checks: slices.DeleteFunc(slices.Clone(r.Checks), func(c report.Check) bool { return !isLeftOut(c) })}
}

// takeAdvice removes the checks that neither stop an installation nor leave out a machine. The note has their names.
func takeAdvice(r *report.Report) note {
	var names []string
	r.Checks = slices.DeleteFunc(r.Checks, func(c report.Check) bool {
		isAdvice := c.Result != report.Fail && !isLeftOut(c)
		if isAdvice && !slices.Contains(names, c.What) {
			names = append(names, c.What)
		}
		return isAdvice
	})
	if len(names) == 0 {
		return note{}
	}
	return note{title: "Advice on Nomad's settings", lines: []string{
		some(names), "For the details, run nomad-setup without --apply, or later kubectl nomad status.",
	}}
}

// WriteWarnings prints [Clusters.Warnings].
func (c *Clusters) WriteWarnings(w io.Writer) {
	for _, warning := range c.Warnings {
		fmt.Fprintf(w, "WARNING: %s\n\n", warning)
	}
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
	if left := leftOut(missing); len(left.Checks) > 0 {
		fmt.Fprint(w, "These machines are left out. The command goes on for the others.\n\n")
		if err := left.WriteChecks(w); err != nil {
			return "", err
		}
		fmt.Fprintln(w)
		missing = &report.Report{Checks: slices.DeleteFunc(slices.Clone(missing.Checks), isLeftOut)}
	}
	if len(missing.Checks) > 0 {
		fmt.Fprint(w, "This command does not change the following settings. Fix each \"fail\" yourself.\n"+
			"A client that has just restarted can still report its old settings.\n\n")
		if err := missing.WriteUrgentFirst(w); err != nil {
			return "", err
		}
		fmt.Fprintln(w)
	}
	c.WriteWarnings(w)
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

// withoutUnreadyClients warns of each Node of a client that is not Ready, and returns the others. If its virtual node
// has no Ready one, it stays, so that its test fails.
func withoutUnreadyClients(r *report.Report, nodes []corev1.Node) (rest []corev1.Node) {
	for _, n := range nodes {
		err := nodeReady(&n)
		if err != nil && n.Labels[nodelabels.ClientID] != "" && slices.ContainsFunc(nodes, func(other corev1.Node) bool {
			return nodeReady(&other) == nil && other.Labels[nodelabels.VirtualNode] == n.Labels[nodelabels.VirtualNode]
		}) {
			r.Add(report.Check{Where: "test of node " + n.Name, What: "not tested", Result: report.Warn, Found: err.Error()})
		} else {
			rest = append(rest, n)
		}
	}
	return rest
}
