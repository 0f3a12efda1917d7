package doctor

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestCompareVolumes(t *testing.T) {
	on := func(client, name string) corev1.PersistentVolume {
		pv := localpv.Note(name, "unused", nil)
		pv.Spec.CSI.VolumeAttributes = map[string]string{translate.AttributeClient: client}
		return *pv
	}
	a := &clientVolumes{name: "a"}
	for _, name := range []string{"whole", "deleted", "created", "of-a-site"} {
		a.Volumes = append(a.Volumes, volumeapi.Stored{Volume: name})
	}
	a.Volumes = append(a.Volumes, volumeapi.Stored{Volume: "arriving", Move: "id"})
	clients := map[string]*clientVolumes{"a": a, "drained": {name: "drained", err: errNoAgent}}
	released, ofSite, elsewhere := on("a", "released"), on("a", "of-a-site"), on("other-nomad", "elsewhere")
	released.Status.Phase = corev1.VolumeReleased
	released.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	ofSite.Labels, elsewhere.Labels = site.Name("east").Labels(), site.Name("east").Labels()
	both := []corev1.PersistentVolume{
		on("a", "whole"), released, ofSite, elsewhere, *localpv.Note(localpv.MoveRecord("id"), "unused", nil),
	}
	compare := func() *report.Report {
		return &report.Report{Checks: compareVolumes("", clients,
			append([]corev1.PersistentVolume{on("a", "deleted")}, both...),
			append([]corev1.PersistentVolume{on("a", "created"), on("a", "created-later")}, both...))}
	}
	expect(t, compare(), "data", report.OK, "the 1 local")

	a.Volumes = append(a.Volumes, volumeapi.Stored{
		Volume: "found", Label: volumeapi.Label{Cluster: "old", Namespace: "shop", Claim: "db"},
	})
	clients["b"] = &clientVolumes{name: "b", Listing: volumeapi.Listing{Refusal: "unmounted"}}
	both = append(both, on("a", "missing"), on("b", "hidden"), on("purged", "stranded"), on("drained", "resting"))
	r := compare()
	expect(t, r, "data without a PersistentVolume", report.Warn, "found on a (claim shop/db of cluster old)no pod")
	expect(t, r, "PersistentVolumes without data", report.Fail, "missing (claim kube-system/none) on atheir")
	expect(t, r, "PersistentVolumes without a client", report.Warn, "stranded")
	expect(t, r, "clients that list no volumes", report.Unknown, "drained: no agent")
	expect(t, r, "disk of b", report.Fail, "accept-disk b")
}
