package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// newTranslateCommand returns the command that shows the Nomad jobs of manifests. It
// needs neither Kubernetes nor Nomad.
func newTranslateCommand() *cobra.Command {
	var files []string
	var recursive, realJob bool
	var output, configFile, node string
	cmd := &cobra.Command{
		Use:   "translate -f FILE|DIRECTORY|URL|-",
		Short: "Show the Nomad jobs of manifests",
		Long: `Show the Nomad jobs of Pods, Deployments, StatefulSets, DaemonSets, ReplicaSets, Jobs
and CronJobs. This works without a cluster. ConfigMaps, Secrets and Services in the
same input are used. The output never contains values of Secrets.

Notes on fields that work differently on Nomad go to standard error. The exit code is
1 if a field is rejected, or if a container could not start.

The notes and the exit code are those of the job that really runs. That job usually gets
its images and variables from the agent. So the output has layout 1 instead, which shows
them, unless you set --real-job or that layout cannot express the pod.`,
		Example: `  nomad-kubelet translate -f pod.yaml > pod.nomad.hcl
  kubectl get deploy web -o yaml | nomad-kubelet translate -f - -o notes`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(files) == 0 {
				return errors.New("translate: set -f to a file, or to - for standard input")
			}
			if _, ok := jobWriters[output]; !ok && output != outputNotes {
				return fmt.Errorf("translate: --output: %q must be hcl, json or notes", output)
			}
			in, err := dryRunInputs(configFile, node)
			if err != nil {
				return err
			}
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(translateMemory))
			set := newManifests()
			for _, file := range files {
				if err := set.read(cmd.Context(), file, cmd.InOrStdin(), recursive); err != nil {
					return err
				}
			}
			return translateAll(set, in, output, realJob, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.Flags().StringArrayVarP(&files, "file", "f", nil, "file, directory or URL with manifests, or - for standard input")
	cmd.Flags().BoolVarP(&recursive, "recursive", "R", false, "also read subdirectories")
	cmd.Flags().StringVarP(&output, "output", "o", "hcl", "hcl, json or notes")
	cmd.Flags().BoolVar(&realJob, "real-job", false, "print the job that really runs, instead of layout 1")
	cmd.Flags().StringVar(&configFile, "config", "", "configuration file of nomad-kubelet run")
	cmd.Flags().StringVar(&node, "node", "", "virtual node of the configuration (default: the first)")
	return cmd
}

// dryRunInputs loads the configuration file, and returns the translate.Inputs for the named virtual node. An empty
// name selects the first virtual node.
func dryRunInputs(file, node string) (translate.Inputs, error) {
	c := &config.Config{}
	if file != "" {
		loaded, err := config.Load[config.Config](file)
		if err != nil {
			return translate.Inputs{}, err
		}
		c = loaded
	} else {
		c.Complete()
	}
	in := translate.Inputs{Cluster: c.Cluster, Offline: true}
	if in.Cluster == "" {
		in.Cluster = "dryrun"
	}
	for _, n := range c.VirtualNodes {
		if node == "" || n.Name == node {
			in.Node = config.Profile(n)
			in.Node.Region = c.Nomad.Region
			return in, nil
		}
	}
	return in, fmt.Errorf("translate: the configuration has no virtual node %q", node)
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
		enc := json.NewEncoder(w)
		enc.SetEscapeHTML(false)
		enc.SetIndent("", "  ")
		return enc.Encode(map[string]any{"Job": r.Job})
	},
}

// judge admits a pod as the controller does. It also fails if a container would wait with CreateContainerConfigError.
func judge(pod *corev1.Pod, in translate.Inputs) (*translate.Result, error) {
	res, err := admission.Admit(pod, in)
	if err != nil || res.Files == nil {
		return res, err
	}
	var waiting []string
	for _, c := range res.Files.Containers {
		if c.Invalid != "" && !c.Ephemeral {
			waiting = append(waiting, fmt.Sprintf("container %s cannot start: %s", c.Task, c.Invalid))
		}
	}
	if len(waiting) > 0 {
		return nil, &translate.MissingError{Messages: waiting}
	}
	return res, nil
}

// translateAll writes the jobs of all pods, except those with rejected fields.
func translateAll(set *manifests, in translate.Inputs, output string, realJob bool, out, errOut io.Writer) error {
	if len(set.pods) == 0 && len(set.skipped) > 0 {
		return fmt.Errorf("translate: the input has no pods or workloads; skipped: %s", strings.Join(set.skipped, "; "))
	}
	if len(set.pods) == 0 {
		return errors.New("translate: the input has no pods or workloads")
	}
	notes := errOut
	if output == outputNotes {
		notes = out
	}
	for _, s := range set.skipped {
		fmt.Fprintln(errOut, "skipped:", s)
	}
	rejected := 0
	for i, p := range set.pods {
		in := set.inputs(in, p.pod.Namespace)
		res, err := judge(p.pod, in)
		if err != nil {
			rejected++
			var r *translate.RejectedError
			if !errors.As(err, &r) {
				fmt.Fprintf(errOut, "%s: %v\n", p.source, err)
				continue
			}
			for _, f := range r.Rejections {
				fmt.Fprintf(errOut, "%s: rejected: %s: %s\n", p.source, f.Field, f.Reason)
			}
			continue
		}
		for _, n := range res.Notes {
			fmt.Fprintf(notes, "%s: note: %s: %s\n", p.source, n.Field, n.Message)
		}
		if output == outputNotes {
			continue
		}
		if !realJob {
			in.Layout = translate.LayoutVersion
			if first, err := translate.Job(p.pod, in); err == nil {
				res = first
			} else {
				fmt.Fprintf(errOut, "%s: the pod is supported, but printed as with --real-job, because of a limit of "+
					"layout 1: %v\n", p.source, err)
			}
		}
		if i > 0 {
			fmt.Fprintln(out)
		}
		if err := jobWriters[output](out, res); err != nil {
			return err
		}
	}
	if rejected > 0 {
		return fmt.Errorf("translate: %d of %d pods cannot run on virtual node %s", rejected, len(set.pods), in.Node.Name)
	}
	return nil
}
