package hostvolumes

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

func volumeOf(name string, of site.Name) *corev1.PersistentVolume {
	return (&provisioner{Options{Site: of}}).persistentVolume(optionsFor(name, "", nil), Client{ID: "1"})
}

func TestDriverAndSiteDecideTheExpansion(t *testing.T) {
	const ours, east = "host-volume.nomad-kubelet.io", "east.host-volume.nomad-kubelet.io"
	for _, c := range []struct {
		annotation, driver string
		volume, release    site.Name
		want               string
	}{
		{"", ours, "", "", "2Gi"},
		{"example.com", ours, "", "", "2Gi"},
		{ours, ours, "east", "east", "2Gi"},
		{ours, ours, "east", "", "1Gi"},
		{east, ours, "", "east", "1Gi"},
		{ours, "example.com", "", "", "1Gi"},
	} {
		pv, claim := volumeOf("v", c.volume), claimOf()
		pv.Spec.CSI.Driver, pv.Spec.ClaimRef = c.driver, &corev1.ObjectReference{}
		claim.Annotations, claim.Spec.VolumeName = map[string]string{volume.AnnStorageProvisioner: c.annotation}, pv.Name
		claim.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound, Capacity: pv.Spec.Capacity.DeepCopy()}
		claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
		kube := fake.NewClientset(pv, claim)
		if err := expand(t.Context(), Options{Kube: kube, Site: c.release}, claim); err != nil {
			t.Fatal(err)
		}
		claim, err := kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Get(t.Context(), claim.Name, metav1.GetOptions{})
		if err != nil || claim.Status.Capacity.Storage().String() != c.want {
			t.Errorf("%+v: got %s and the error %v", c, claim.Status.Capacity.Storage(), err)
		}
	}
}

// deletions implements [Agents], and reports each deleted volume.
type deletions struct {
	clients
	names chan string
}

func (d deletions) DeleteVolume(_ context.Context, _, name string) error {
	d.names <- name
	return nil
}

func TestDriverAndSiteDecideTheDeletion(t *testing.T) {
	for release, other := range map[site.Name]site.Name{"": "east", "east": ""} {
		kube := fake.NewClientset()
		add := func(name string, of site.Name, provisioner string) {
			pv := volumeOf(name, of)
			if pv.Status.Phase = corev1.VolumeReleased; provisioner != "" {
				pv.Annotations = map[string]string{volume.AnnDynamicallyProvisioned: provisioner}
			}
			if err := kube.Tracker().Add(pv); err != nil {
				t.Fatal(err)
			}
		}
		add("a-foreign", other, "")
		add("b-foreign", other, release.Provisioner())
		add("c-restored", release, "")
		add("d-relabelled", release, other.Provisioner())
		agents := deletions{names: make(chan string, 100)}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		var wg sync.WaitGroup
		wg.Go(func() { Run(ctx, Options{Kube: kube, Agents: agents, Site: release, Log: hclog.NewNullLogger()}) })
		var got []string
		for want := []string{"c-restored", "d-relabelled"}; !slices.Equal(got, want); {
			select {
			case name := <-agents.names:
				got = slices.Compact(slices.Sorted(slices.Values(append(got, name))))
			case <-ctx.Done():
				t.Errorf("site %q has deleted %v, want %v", release, got, want)
				got = want
			}
		}
		cancel()
		wg.Wait()
	}
}
