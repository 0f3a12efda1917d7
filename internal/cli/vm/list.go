package vm

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// listed is an item of `vm list -o json`.
type listed struct {
	Namespace  string      `json:"namespace"`
	Name       string      `json:"name"`
	State      string      `json:"state"`
	Message    string      `json:"message,omitempty"`
	CPUs       int64       `json:"cpus"`
	Memory     string      `json:"memory,omitempty"`
	Disk       string      `json:"disk,omitempty"`
	Address    string      `json:"address,omitempty"`
	LANAddress string      `json:"lanAddress,omitempty"`
	Client     string      `json:"client,omitempty"`
	Pod        string      `json:"pod,omitempty"`
	Created    metav1.Time `json:"created"`
}

func listCommand(f *flags) *cobra.Command {
	var output format
	var everywhere bool
	cmd := f.command(&cobra.Command{
		Use: "list [NAME...]", Aliases: []string{"ls"}, Short: "List VMs, also stopped and suspended ones",
	}, func(ctx context.Context, s *session, names []string) error {
		namespace := s.namespace
		if everywhere {
			namespace = ""
		}
		all, err := s.inventory(ctx, namespace)
		if err != nil {
			return err
		}
		items := []listed{}
		for _, m := range all.machines() {
			if len(names) == 0 || slices.Contains(names, m.name) {
				items = append(items, describe(m))
			}
		}
		for _, name := range names {
			if !slices.ContainsFunc(items, func(l listed) bool { return l.Name == name }) {
				m, _, err := s.find(ctx, name)
				if err != nil {
					return err
				}
				items = append(items, describe(m))
			}
		}
		if output != "" {
			return output.write(s.out, items)
		} else if len(items) == 0 {
			s.show.note("No VMs found.")
			return nil
		}
		err = writeTable(s.out, rowsOf(items, everywhere))
		for _, l := range items {
			if l.Message != "" {
				s.show.note("VM %s: %s", l.Name, l.Message)
			}
		}
		return err
	})
	cmd.Flags().VarP(&output, "output", "o", "json or yaml")
	cmd.Flags().BoolVarP(&everywhere, "all-namespaces", "A", false, "list the VMs of all namespaces")
	return cmd
}

func rowsOf(items []listed, everywhere bool) [][]string {
	rows := [][]string{{"NAMESPACE", "NAME", "STATE", "CPUS", "MEMORY", "DISK", "ADDRESS", "LAN", "CLIENT", "AGE"}}
	for _, l := range items {
		rows = append(rows, []string{
			l.Namespace, l.Name, l.State, strconv.FormatInt(l.CPUs, 10), l.Memory, l.Disk, l.Address, l.LANAddress, l.Client,
			age(l.Created),
		})
	}
	return namespacesIf(everywhere, rows)
}

// namespacesIf removes the first column of a table, unless it is for all namespaces.
func namespacesIf(everywhere bool, rows [][]string) [][]string {
	for i := 0; i < len(rows) && !everywhere; i++ {
		rows[i] = rows[i][1:]
	}
	return rows
}

func age(t metav1.Time) string { return duration.HumanDuration(time.Since(t.Time)) }

func describe(m *machine) listed {
	l := listed{Namespace: m.namespace, Name: m.name, State: m.state()}
	resources := m.container().Resources
	if m.set != nil {
		l.Created = m.set.CreationTimestamp
	}
	if m.pod == nil {
		note := stoppedIn(m.root())
		l.LANAddress, l.Client = note.LANAddress, note.Client
		if m.template.Annotations[vmaddress.Key] == vmaddress.Keep {
			l.Address = note.Address
		}
	} else {
		l.Pod, l.Address, resources = m.pod.Name, m.pod.Status.PodIP, m.pod.Spec.Containers[0].Resources
		l.LANAddress, l.Client = m.pod.Annotations[vmlan.Address], m.pod.Annotations[translate.AnnotationClient]
		if reason, message := failureOf(m.pod); reason == l.State {
			l.Message = message
		}
		if m.set == nil {
			l.Created = m.pod.CreationTimestamp
		}
	}
	asked := func(name corev1.ResourceName) corev1.ResourceList { // a request defaults to the limit
		if _, given := resources.Requests[name]; given {
			return resources.Requests
		}
		return resources.Limits
	}
	cpu := asked(corev1.ResourceCPU)[corev1.ResourceCPU]
	if memory, given := asked(corev1.ResourceMemory)[corev1.ResourceMemory]; given {
		l.Memory = memory.String()
	}
	if l.CPUs = max(cpu.Value(), 1); m.root() != nil {
		l.Disk = m.root().Spec.Resources.Requests.Storage().String()
	}
	return l
}
