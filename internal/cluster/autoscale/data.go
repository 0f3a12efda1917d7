package autoscale

import (
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// Data finds the PersistentVolumes whose data is on a client. That includes released ones.
type Data struct {
	byClient, byHostVolume map[string][]*corev1.PersistentVolume
	// changing is true while a volume is moved or replaced. Its client can then be missing.
	changing bool
}

// IndexData returns the Data for a site. A volume of another site counts only if it names its client: the ID of a
// client is unique, but two Nomads can have host volumes of the same name.
func IndexData(own site.Name, volumes []*corev1.PersistentVolume) Data {
	d := Data{byClient: map[string][]*corev1.PersistentVolume{}, byHostVolume: map[string][]*corev1.PersistentVolume{}}
	for _, pv := range volumes {
		ours := site.Of(pv.Labels) == own
		d.changing = d.changing || ours && (localpv.Interrupted(pv) != "" || pv.Annotations[localpv.Moving] != "")
		if v := claimvolume.Of(&pv.Spec); v.Kind == claimvolume.Local {
			d.byClient[v.Client] = append(d.byClient[v.Client], pv)
		} else if ours && v.Kind == claimvolume.Host {
			d.byHostVolume[v.ID] = append(d.byHostVolume[v.ID], pv)
		}
	}
	return d
}

func (s *Scaler) data() Data { return IndexData(s.scaling[0].Config.Site(), s.objects.listVolumes()) }

// On returns the volumes of a client that has these host volumes of Nomad.
func (d Data) On(client string, hostVolumes iter.Seq[string]) []*corev1.PersistentVolume {
	list := slices.Clip(d.byClient[client])
	for name := range hostVolumes {
		list = append(list, d.byHostVolume[name]...)
	}
	return list
}

func (d Data) has(c nomadclients.ClientInfo) bool {
	return len(d.On(c.ID, maps.Keys(c.HostVolumes))) > 0
}

// Forgotten returns the clients with volumes of a virtual node for which known is false.
func (d Data) Forgotten(node string, known func(client string) bool) (clients []string) {
	for id, volumes := range d.byClient {
		if !known(id) && slices.ContainsFunc(volumes, func(pv *corev1.PersistentVolume) bool { return selects(pv, node) }) {
			clients = append(clients, id)
		}
	}
	slices.Sort(clients)
	return clients
}

// selects reports whether a volume's [localpv.Affinity] has the Node of a pool.
func selects(pv *corev1.PersistentVolume, node string) bool {
	a := pv.Spec.NodeAffinity
	return a != nil && a.Required != nil && slices.ContainsFunc(a.Required.NodeSelectorTerms, func(t corev1.NodeSelectorTerm) bool {
		return slices.ContainsFunc(t.MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
			return r.Key == corev1.LabelHostname && slices.Contains(r.Values, node)
		})
	})
}

func (s *Scaler) knows(client string) bool { _, known := s.Clients.Client(client); return known }

// forgotten returns the clients of a pool that have data, but that Nomad no longer has. Their machines can return.
//
// The data can also be that of another site, of another cluster or of a renamed virtual node. Only our jobs then tell
// that the client was in a pool, and not in which. So it counts for all.
func (s *Scaler) forgotten(p *pool, d Data) []string {
	clients := d.Forgotten(p.Config.Name, s.knows)
	namesPool := func(pv *corev1.PersistentVolume) bool {
		return slices.ContainsFunc(s.scaling, func(p *pool) bool { return selects(pv, p.Config.Name) })
	}
	s.keepers.mu.Lock()
	defer s.keepers.mu.Unlock()
	for id, k := range s.keepers.byClient {
		if k.hasJobs && !s.knows(id) && !slices.ContainsFunc(d.byClient[id], namesPool) {
			clients = append(clients, id)
		}
	}
	return clients
}
