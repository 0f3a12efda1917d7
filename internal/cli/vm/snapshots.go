package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

// A snapshot is one of package vmsnapshot, with those of its claims that exist.
type snapshot struct {
	vmsnapshot.Snapshot
	claims []*corev1.PersistentVolumeClaim
	// root is the claim from which its first one is copied. It is nil if that is deleted.
	root *corev1.PersistentVolumeClaim
}

// The states of a snapshot.
const (
	complete, incomplete = "Complete", "Incomplete"
	taking, failed       = "Taking", "Failed"
	// orphaned is a complete snapshot whose VM's root claim is deleted.
	orphaned = "Orphaned"
)

func (s snapshot) complete() bool {
	return len(s.claims) == len(s.Sources) && !slices.ContainsFunc(s.claims, func(c *corev1.PersistentVolumeClaim) bool {
		return c.Status.Phase != corev1.ClaimBound || c.DeletionTimestamp != nil
	})
}

// empty reports whether none of the claims has data, or is about to get it.
func (s snapshot) empty() bool {
	return !slices.ContainsFunc(s.claims, func(c *corev1.PersistentVolumeClaim) bool {
		return c.Spec.VolumeName != "" || c.Annotations[vmsnapshot.Taken] != ""
	})
}

func (s snapshot) state() string {
	switch o := vmorder.Of(s.root); {
	case s.complete() && s.root == nil:
		return orphaned
	case s.complete():
		return complete
	case o.Open() && o.Kind == vmorder.Snapshot && o.Snapshot == s.Name:
		return taking
	case s.empty():
		return failed
	}
	return incomplete
}

// moment returns the time of the data. The first format has only that of the order.
func (s snapshot) moment() metav1.Time {
	if taken, err := time.Parse(time.RFC3339Nano, s.claims[0].Annotations[vmsnapshot.Taken]); err == nil {
		return metav1.NewTime(taken)
	}
	return s.claims[0].CreationTimestamp
}

// snapshots returns all, the oldest first.
func (all inventory) snapshots() (list []snapshot) {
	type key struct{ namespace, name string }
	claims, index := map[key]*corev1.PersistentVolumeClaim{}, map[key]int{}
	for i, c := range all.claims {
		claims[key{c.Namespace, c.Name}] = &all.claims[i]
	}
	for i := range all.claims {
		claim := &all.claims[i]
		of, ok := vmsnapshot.Of(claim)
		if !ok {
			continue
		}
		first := key{claim.Namespace, vmsnapshot.ClaimName(of.Sources[0], of.Name)}
		if _, known := index[first]; !known {
			index[first], list = len(list), append(list, snapshot{Snapshot: of})
			witness := cmp.Or(claims[first], claim) // the first claim may be deleted
			if from := witness.Spec.DataSource; from != nil && vmsnapshot.Copies(witness, claims[key{claim.Namespace, from.Name}]) {
				list[index[first]].root = claims[key{claim.Namespace, of.Sources[0]}]
			}
		}
		list[index[first]].claims = append(list[index[first]].claims, claim)
	}
	slices.SortStableFunc(list, func(a, b snapshot) int { return a.moment().Compare(b.moment().Time) })
	return list
}

// snapshotsOf returns those of a VM's root disk.
func (all inventory) snapshotsOf(m *machine) []snapshot {
	return slices.DeleteFunc(all.snapshots(), func(s snapshot) bool { return s.root == nil || s.root != m.root() })
}

// claimOfTemplate matches the name that a StatefulSet gives to a claim.
var claimOfTemplate = regexp.MustCompile(`^[^-]+-(.+)-\d+$`)

// namesOfVMs returns a function that names the VM of a snapshot. If that is deleted, the root claim's name has to do.
func (all inventory) namesOfVMs() func(snapshot) string {
	byRoot := map[string]*machine{}
	for _, m := range all.machines() {
		if len(m.disks) > 0 && m.disks[0].root {
			if key := m.namespace + "/" + m.disks[0].claimName; byRoot[key] == nil || byRoot[key].set == nil {
				byRoot[key] = m // a pod can borrow the disk of a stopped VM
			}
		}
	}
	return func(s snapshot) string {
		if m := byRoot[s.claims[0].Namespace+"/"+s.Sources[0]]; m != nil {
			return m.name
		}
		return claimOfTemplate.ReplaceAllString(s.Sources[0], "$1")
	}
}

// listedSnapshot is an item of `vm snapshots -o json`.
type listedSnapshot struct {
	Namespace string      `json:"namespace"`
	VM        string      `json:"vm"`
	Name      string      `json:"name"`
	State     string      `json:"state"`
	Complete  bool        `json:"complete"`
	Memory    bool        `json:"memory"`
	Size      string      `json:"size"`
	Claims    []string    `json:"claims"`
	Created   metav1.Time `json:"created"`
}

// snapshotsNamed returns the snapshots of a VM. If there is no such VM, it returns those that a deleted one has left.
func (s *session) snapshotsNamed(all inventory, vm string) ([]snapshot, error) {
	m, err := s.pick(all, vm)
	if err == nil {
		return all.snapshotsOf(m), nil
	}
	nameOf := all.namesOfVMs()
	if left := slices.DeleteFunc(all.snapshots(), func(found snapshot) bool { return nameOf(found) != vm }); len(left) > 0 {
		return left, nil
	}
	return nil, err
}

func snapshotsCommand(f *flags) *cobra.Command {
	var output format
	var everywhere bool
	cmd := f.command(&cobra.Command{Use: "snapshots [NAME]", Short: "List snapshots", Args: cobra.MaximumNArgs(1)},
		func(ctx context.Context, s *session, args []string) error {
			if everywhere && len(args) > 0 {
				return errors.New("a NAME does not work with -A: select its namespace with -n")
			} else if everywhere {
				s.namespace = metav1.NamespaceAll
			}
			all, err := s.inventory(ctx, s.namespace)
			list, nameOf := all.snapshots(), all.namesOfVMs()
			if err == nil && len(args) > 0 {
				list, err = s.snapshotsNamed(all, args[0])
			}
			if err != nil {
				return err
			}
			items, rows := []listedSnapshot{}, [][]string{{"NAMESPACE", "VM", "SNAPSHOT", "STATE", "SIZE", "AGE"}}
			for _, found := range list {
				items = append(items, describeSnapshot(nameOf(found), found))
			}
			slices.SortStableFunc(items, func(a, b listedSnapshot) int {
				return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.VM, b.VM))
			})
			for _, l := range items {
				rows = append(rows, []string{l.Namespace, l.VM, l.Name, l.State, l.Size, age(l.Created)})
			}
			if output != "" {
				return output.write(s.out, items)
			} else if len(items) == 0 {
				s.show.note("No snapshots found.")
				return nil
			}
			return writeTable(s.out, namespacesIf(everywhere, rows))
		})
	cmd.Flags().BoolVarP(&everywhere, "all-namespaces", "A", false, "list the snapshots of all namespaces")
	cmd.Flags().VarP(&output, "output", "o", "json or yaml")
	return cmd
}

func describeSnapshot(vm string, s snapshot) listedSnapshot {
	l := listedSnapshot{
		Namespace: s.claims[0].Namespace, VM: vm, Name: s.Name, State: s.state(), Complete: s.complete(),
		Memory: vmorder.StoppedIn(s.claims[0]).Suspended, Created: s.moment(),
	}
	var size resource.Quantity
	for _, claim := range s.claims {
		size.Add(*claim.Spec.Resources.Requests.Storage())
		l.Claims, l.Size = append(l.Claims, claim.Name), size.String()
	}
	return l
}

// findSnapshot returns the snapshot that `vm snapshots` lists with two names.
func (s *session) findSnapshot(all inventory, vm, name string) (snapshot, error) {
	nameOf := all.namesOfVMs()
	found := slices.DeleteFunc(all.snapshots(), func(s snapshot) bool { return s.Name != name || nameOf(s) != vm })
	if len(found) > 1 {
		return snapshot{}, fmt.Errorf("several VMs with the name %s have had a snapshot %s: delete one with kubectl "+
			"delete pvc, either %s or %s", vm, name, claimList(found[0].claims), claimList(found[1].claims))
	} else if len(found) == 1 {
		return found[0], nil
	} else if _, err := s.pick(all, vm); err != nil {
		return snapshot{}, err
	}
	return snapshot{}, fmt.Errorf("VM %s has no snapshot %q: see %s", vm, name, s.hint("snapshots", vm))
}
