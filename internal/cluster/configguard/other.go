package configguard

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// RunsOther reports whether the cluster is known to have an installation with another configuration than Installed.
// The connection to Nomad does not count, because flags and the environment can set it.
func (g Guard) RunsOther(ctx context.Context) bool {
	if stored, _ := g.read(ctx); stored.config != nil {
		text := func(c *config.Config) []byte {
			c = withoutSecrets(c)
			c.Nomad = config.Nomad{}
			if d := &c.DiskPressure; d.MinFree == config.FormerMinFree {
				d.MinFree = nil
			}
			if d := &c.DiskPressure; d.MinFreeInodes == config.FormerMinFreeInodes {
				d.MinFreeInodes = nil
			}
			data, _ := json.Marshal(c) // a configuration always marshals
			return data
		}
		return !bytes.Equal(text(stored.config), text(g.Installed))
	}
	nodes, err := g.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: translate.Domain + "/provided-by"})
	if err != nil || len(nodes.Items) == 0 {
		return false
	}
	// The record is in another namespace, unless the installation's role allows only the Lease of the election.
	e := g.Installed.LeaderElection
	_, err = g.Kube.CoordinationV1().Leases(e.Namespace).Get(ctx, e.Name, metav1.GetOptions{})
	return err != nil || !slices.ContainsFunc(nodes.Items, func(n corev1.Node) bool { return find(g.Installed, n.Name) != nil })
}
