// Package configguard keeps a change of the configuration from stopping or abandoning pods and claims.
//
// The leader stores the configuration that it applies. install refuses a harmful change of it. A replica that gets one
// anyway keeps the applied values of those keys, and doctor reports that. The replica cannot refuse to start instead:
// without it, Kubernetes evicts the pods.
package configguard

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Section is the heading of doctor's checks for the keys that are not applied.
const Section = "changes of the configuration"

// Guard compares a configuration with the applied one. All configurations must have their defaults and their cluster ID.
type Guard struct {
	Kube kubernetes.Interface
	// Connect returns the client for a section nomad.
	Connect func(config.Nomad) (*api.Client, error)
	// Installed says where the applied configuration is stored. If none is, it has what the pods do not show.
	Installed *config.Config
}

// Conflict is a changed key that pods or claims depend on.
type Conflict struct {
	// Key is a path in the configuration. Change says how its value differs, and Harm what would follow.
	Key, Change, Harm string
	// Victims are texts such as "pod shop/web".
	Victims []string
	Remedy  string
}

// Effect is a sentence with the harm and the first victims.
func (c Conflict) Effect() string {
	const most = 20
	names := strings.Join(c.Victims[:min(most, len(c.Victims))], ", ")
	if len(c.Victims) > most {
		names += fmt.Sprintf(", and %d more", len(c.Victims)-most)
	}
	return c.Harm + ": " + names + "."
}

// String has several lines.
func (c Conflict) String() string {
	return c.Key + " " + c.Change + ".\n" + c.Effect() + "\n" + c.Remedy
}

// id differs for each key and each value, so that nobody accepts a later slip in advance.
func (c Conflict) id() string {
	return fmt.Sprintf("%s-%.4x", c.Key[strings.LastIndexByte(c.Key, '.')+1:], sha256.Sum256([]byte(c.Key+c.Change)))
}

// Verdict is the result of [Guard.Review].
type Verdict struct {
	Applied   *config.Config
	Conflicts []Conflict
	// Safe is the wanted configuration, with the applied values for the keys of the conflicts.
	Safe *config.Config
	// Harmless has the other guarded keys that differ from the applied configuration.
	Harmless []string
}

// Review changes nothing. It reads pods and volumes only if a guarded key differs, or if no configuration is stored.
func (g Guard) Review(ctx context.Context, wanted *config.Config) (Verdict, error) {
	stored, err := g.read(ctx)
	if err != nil {
		return Verdict{}, err
	}
	return g.review(ctx, stored, wanted)
}

// Apply stores the configuration of a new leader. It fails if pods or claims have come to depend on another one while
// this replica was waiting. The next start of the replica then keeps their values.
func (g Guard) Apply(ctx context.Context, cfg *config.Config) error {
	stored, err := g.read(ctx)
	if err != nil {
		return err
	}
	v, err := g.review(ctx, stored, cfg)
	if err != nil {
		return err
	}
	if len(v.Conflicts) > 0 {
		return errors.New("start this replica again, because its configuration is no longer safe: " + v.Conflicts[0].String())
	}
	return g.write(ctx, stored, cfg)
}

// Pods names the unfinished pods of virtual nodes.
func (g Guard) Pods(ctx context.Context, nodes []config.VirtualNode) ([]string, error) {
	w := &workloads{}
	err := w.readPods(ctx, g.Kube, g.Installed.Site)
	return w.podsOf(pod.undrained, nodes...), err
}

func (g Guard) review(ctx context.Context, stored record, wanted *config.Config) (v Verdict, err error) {
	var w *workloads
	applied := stored.config
	if applied == nil {
		if w, err = g.readWorkloads(ctx, g.Installed); err != nil {
			return v, err
		}
		applied = w.infer(g.Installed)
	}
	v.Applied, v.Safe = applied, clone(wanted)
	// A kept value can take away what made another change harmless. So each one starts the comparison again.
	for again := true; again; {
		again, v.Harmless = false, nil
		for _, c := range changes(applied, v.Safe) {
			if w == nil {
				if w, err = g.readWorkloads(ctx, applied); err != nil {
					return v, err
				}
			}
			name := c.id()
			if c.Victims = c.victims(ctx, w); len(c.Victims) == 0 || slices.Contains(stored.allowed, name) {
				v.Harmless = append(v.Harmless, c.Key)
				continue
			}
			c.Remedy = "Set the key back. To change it, first remove these pods with kubectl drain, and move or delete the claims."
			if l := stored.lease; l != nil {
				c.Remedy += fmt.Sprintf("\nOr accept the harm with this command, and then run nomad-kubelet install --apply:\n"+
					"kubectl -n %s annotate lease %s %s%s=true",
					l.Namespace, l.Name, allowPrefix, name)
			}
			c.undo()
			v.Conflicts, again = append(v.Conflicts, c.Conflict), true
			break
		}
	}
	return v, ctx.Err()
}

// clone returns a copy in which the fields of the virtual nodes can be replaced.
func clone(c *config.Config) *config.Config {
	out := *c
	out.VirtualNodes = slices.Clone(c.VirtualNodes)
	return &out
}

func find(c *config.Config, name string) *config.VirtualNode {
	if i := slices.IndexFunc(c.VirtualNodes, func(n config.VirtualNode) bool { return n.Name == name }); i >= 0 {
		return &c.VirtualNodes[i]
	}
	return nil
}
