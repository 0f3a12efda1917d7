// Package dryrun is the command translate. It reads manifests, and judges their pods as an installation would.
package dryrun

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/slips"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Command returns the command that shows the Nomad jobs of manifests. It needs neither Kubernetes nor Nomad.
func Command() *cobra.Command {
	var files []string
	var recursive bool
	var configFile, node, namespace string
	var o dryRunOptions
	cmd := &cobra.Command{
		Use:   "translate -f FILE|DIRECTORY|URL|-",
		Short: "Show the Nomad jobs of manifests",
		Long: `Show the Nomad jobs of Pods, Deployments, StatefulSets, DaemonSets, ReplicaSets, Jobs
and CronJobs, and of pod templates in custom resources. This works without a cluster.
ConfigMaps, Secrets, Services, claims and NetworkPolicies in the same input are used.
The output never contains values of Secrets.

-o notes reports whether a chart will run. It ends with a summary and the smallest
hostAccess that the chart needs.

Notes on fields that work differently on Nomad go to standard error, and so do warnings
about replicas, Services and webhooks that would not work. The exit code is 1 if a field
is rejected, or if a container could not start.

The notes and the exit code are those of the job that really runs. That job usually gets
its images and variables from the agent. So the output has layout 1 instead, which shows
them, unless you set --real-job or that layout cannot express the pod.`,
		Example: `  nomad-kubelet translate -f pod.yaml > pod.nomad.hcl
  helm template ./chart | nomad-kubelet translate -f - -o notes --run always`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(files) == 0 {
				return errors.New("translate: set -f to a file, or to - for standard input")
			}
			if _, ok := jobWriters[o.output]; !ok && o.output != outputNotes {
				return fmt.Errorf("translate: --output: %q must be hcl, json or notes", o.output)
			}
			if o.run != "" && o.run != offload.Always && o.run != offload.Sandbox {
				return fmt.Errorf("translate: --run: %q must be always or sandbox", o.run)
			}
			to, own, err := dryRunInputs(configFile, node, cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(translateMemory))
			set := newManifests(cmp.Or(namespace, corev1.NamespaceDefault), own)
			set.vms, set.nodeKeys = slips.VMClasses(to.in.Node.Runtimes), to.node.NodeKeys()
			for _, file := range files {
				if err := set.read(cmd.Context(), file, cmd.InOrStdin(), recursive); err != nil {
					return printable.Error(err)
				}
			}
			return printable.Error(translateAll(set, to, o, cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	cmd.Flags().StringArrayVarP(&files, "file", "f", nil, "file, directory or URL with manifests, or - for standard input")
	cmd.Flags().BoolVarP(&recursive, "recursive", "R", false, "also read subdirectories")
	cmd.Flags().StringVarP(&o.output, "output", "o", "hcl", "hcl, json or notes")
	cmd.Flags().BoolVar(&o.realJob, "real-job", false, "print the job that really runs, instead of layout 1")
	cmd.Flags().StringVar(&configFile, "config", "", "values.yaml of your installation, or a configuration file")
	cmd.Flags().StringVar(&node, "node", "", "virtual node of the configuration (default: the first)")
	cmd.Flags().StringVar((*string)(&o.run), "run", "",
		"always or sandbox: the label "+offload.LabelRun+" of the namespace (default: judge all workloads)")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "", "namespace of the objects that name none")
	return cmd
}

// target is the virtual node for which the command judges.
type target struct {
	node podfit.Node
	in   translate.Inputs
}

// dryRunInputs loads the configuration file, and returns the named virtual node. An empty name selects the first one.
func dryRunInputs(file, node string, warnings io.Writer) (target, site.Name, error) {
	warn := func(all []config.Warning) {
		for _, w := range all {
			printable.Fprintf(warnings, "warning: %s\n", w.String())
		}
	}
	c := &config.Config{}
	if file != "" {
		loaded, err := config.LoadOrValues(file)
		warn(config.FileWarnings(file))
		if err != nil {
			return target{}, "", err
		}
		c = loaded
	} else {
		c.Complete()
	}
	warn(c.Warnings())
	in := translate.Inputs{Cluster: c.Cluster, Offline: true}
	if in.Cluster == "" {
		in.Cluster = "dryrun"
	}
	for _, n := range podfit.Nodes(c, nil) {
		if node == "" || n.Name == node {
			in.Node = config.Profile(*n.VirtualNode)
			in.Node.Region = c.Nomad.Region
			return target{n, in}, c.Site, nil
		}
	}
	return target{}, "", fmt.Errorf("translate: the configuration has no virtual node %q", node)
}

// outputNotes is the value of --output that prints no job.
const outputNotes = "notes"

// jobWriters has a function for each other value of --output.
var jobWriters = map[string]func(io.Writer, *translate.Result) error{
	"hcl": func(w io.Writer, r *translate.Result) error {
		data, err := translate.HCL(r.Job)
		if err != nil {
			return err
		}
		_, err = w.Write(data)
		return err
	},
	"json": func(w io.Writer, r *translate.Result) error {
		return printable.WriteJSON(w, map[string]any{"Job": r.Job})
	},
}

// dryRunOptions are flags of the command.
type dryRunOptions struct {
	output  string
	realJob bool
	run     offload.Mode
}

// translateAll writes the jobs of all pods, except those with rejected fields.
func translateAll(set *manifests, to target, o dryRunOptions, out, errOut io.Writer) error {
	in, neighbours := to.in, set.neighbours(o.run)
	notes := errOut
	if o.output == outputNotes {
		notes = out
	}
	for _, warning := range set.slips {
		printable.Fprintf(notes, "%s\n", warning)
	}
	empty := len(set.pods)+len(set.storage.separate) == 0
	if empty && len(set.skipped) > 0 {
		return fmt.Errorf("translate: the input has no pods or workloads; skipped: %s", strings.Join(set.skipped, "; "))
	}
	if empty {
		return errors.New("translate: the input has no pods or workloads")
	}
	for _, s := range set.skipped {
		if !set.withoutPods[s] {
			printable.Fprintf(errOut, "skipped: %s\n", s)
		}
	}
	stated := map[string]bool{} // the notes that hold for the whole node
	summary := dryRunSummary{
		node: to.node, run: o.run, unchecked: set.unchecked, access: smallestAccess(in.Node.HostAccess),
		found: map[podfit.Rule]int{}, slips: len(set.slips), refusedSlips: set.refusedSlips,
	}
	for i, p := range set.pods {
		if o.run == offload.Always && exempt(p.pod) {
			summary.leftOut++
			printable.Fprintf(errOut, "skipped: %s stays on the regular nodes\n", p.source)
			continue
		}
		c := set.newCase(p, to, o.run, neighbours)
		res, err := c.judge()
		if summary.add(c, err == nil); err != nil {
			if rejectionsIn(err) == nil {
				printable.Fprintf(errOut, "%s: %v\n", p.source, printable.Error(err))
			}
			for _, f := range rejectionsIn(err) {
				printable.Fprintf(errOut, "%s: rejected: %s: %s\n", p.source, f.Field, f.Reason)
			}
			continue
		}
		for _, f := range c.findings {
			printable.Fprintf(notes, "%s: warning: %s\n", p.source, f.String())
		}
		for _, n := range res.Notes {
			if !n.Common {
				printable.Fprintf(notes, "%s: note: %s: %s\n", p.source, n.Field, n.Message)
			} else if !stated[n.Message] {
				stated[n.Message] = true
				printable.Fprintf(notes, "virtual node %s: note: %s: %s\n", in.Node.Name, n.Field, n.Message)
			}
		}
		if o.output == outputNotes {
			continue
		}
		if !o.realJob {
			c.in.Layout = translate.LayoutVersion
			if first, err := translate.Job(p.pod, c.in); err == nil {
				res = first
			} else {
				printable.Fprintf(errOut, "%s: the pod is supported, but printed as with --real-job, because of a limit of "+
					"layout 1: %v\n", p.source, printable.Error(err))
			}
		}
		if i > 0 {
			fmt.Fprintln(out)
		}
		if err := jobWriters[o.output](out, res); err != nil {
			return err
		}
	}
	for _, c := range set.storage.unused(set.pods) {
		switch _, note, err := set.storage.bind(c.claim, o.run, in.Node.HostAccess); {
		case o.run == offload.Always && exempt(c.claim):
		case err != nil:
			summary.rejectedClaims++
			printable.Fprintf(errOut, "%s: rejected: spec: %v\n", c.source, err)
		case note != "":
			printable.Fprintf(notes, "%s: note: spec: the claim %s\n", c.source, note)
		}
	}
	if o.output == outputNotes {
		return cmp.Or(summary.write(out), summary.err())
	}
	return summary.err()
}
