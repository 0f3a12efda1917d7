package autoscale

import (
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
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
