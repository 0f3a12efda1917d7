package claimvolume

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
)

func TestOf(t *testing.T) {
	const own = "csi: {volumeHandle: h, driver: host-volume.nomad-kubelet.io"
	for spec, want := range map[string]Volume{
		"hostPath: {path: /a}": {Kind: Path, ID: "/a"},
		"local: {path: /a}":    {Kind: Path, ID: "/a"},
		"iscsi: {lun: 1}":      {},
		own + "}":              {Kind: Host, ID: "h"},
		own + ", volumeAttributes: {nomad-kubelet.io/client: c}}":                  {Kind: Local, ID: "h", Client: "c"},
		"csi: {volumeHandle: h, driver: csi.nomad-kubelet.io, readOnly: true}":     {Kind: NomadCSI, ID: "h", ReadOnly: true},
		"csi: {volumeHandle: h, driver: example.com}":                              {Kind: Shared},
		"nfs: {server: s, path: /a, readOnly: true}":                               {Kind: Shared, ReadOnly: true},
		"{nfs: {server: s, path: /a}, accessModes: [ReadOnlyMany]}":                {Kind: Shared, ReadOnly: true},
		"{nfs: {server: s, path: /a}, accessModes: [ReadOnlyMany, ReadWriteOnce]}": {Kind: Shared},
	} {
		var pv corev1.PersistentVolumeSpec
		if err := yaml.UnmarshalStrict([]byte(spec), &pv); err != nil {
			t.Fatal(err)
		}
		if want.Kind == Shared {
			want.ID = sharedvolume.ID(&pv)
		}
		if got := Of(&pv, pv.AccessModes...); got != want || want.Kind == Shared && got.ID == "" {
			t.Errorf("%s: got %+v, want %+v", spec, got, want)
		}
	}
}
