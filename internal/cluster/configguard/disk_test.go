package configguard

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/hashicorp/nomad/api"
	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// An upgrade keeps the smaller reserve of an earlier release for as long as the kubelet's would evict a running pod.
func TestUpgradeEvictsNoPodForTheReserve(t *testing.T) {
	roomy := func(at string) *api.HostDiskStats {
		return &api.HostDiskStats{Mountpoint: at, Size: diskSize, Available: diskSize / 2}
	}
	t.Run("one disk", func(t *testing.T) {
		disk := roomy("/")
		testUpgradeWithFullDisk(t, disk, api.HostStats{AllocDirStats: disk})
	})
	for at, other := range map[string]string{"/var/lib/docker": "/", "/var/lib/containerd": "/", "/": "/var/lib/dock"} {
		t.Run("images on "+at, func(t *testing.T) {
			disk, unrelated := roomy(at), &api.HostDiskStats{Mountpoint: "/backup", Size: diskSize, Available: diskSize / 20}
			testUpgradeWithFullDisk(t, disk, api.HostStats{
				AllocDirStats: roomy(""), DiskStats: []*api.HostDiskStats{unrelated, disk, roomy(other)},
			})
		})
	}
}

const diskSize = 1000 << 30

func testUpgradeWithFullDisk(t *testing.T, disk *api.HostDiskStats, stats api.HostStats) {
	const size = diskSize
	s := newScene(t)
	disk.Available = size / 20
	s.nomad = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"/v1/nodes": []api.NodeListStub{{ID: "client", NodePool: "default", Status: api.NodeStatusReady}},
			"/v1/allocations": []api.AllocationListStub{
				{ID: "alloc", NodeID: "client", Namespace: "kubernetes", JobID: translate.JobID("ours", podUID)},
			},
			"/v1/client/stats": stats,
		}[r.URL.Path])
	}))
	defer s.nomad.Close()
	g := s.guard("ours", "")
	cfg := g.Installed
	earlier, err := json.Marshal(withoutSecrets(cfg))
	s.must(err)
	lease := &coordinationv1.Lease{}
	lease.Namespace, lease.Name = cfg.LeaderElection.Namespace, Lease(cfg)
	lease.Annotations = map[string]string{appliedKey: string(earlier)}
	s.add(lease)
	s.add(webPod())

	start := func(want int64) {
		t.Helper()
		v, err := g.Review(t.Context(), cfg)
		s.must(err)
		if got := v.Safe.DiskPressure.BytesWithImages(size); got != want {
			t.Fatalf("with %d GiB free, got a reserve of %d GiB, want %d", disk.Available>>30, got>>30, want>>30)
		}
		s.must(g.Apply(t.Context(), v.Safe))
	}
	start(4 << 30)
	start(4 << 30)
	disk.Available = size / 2
	start(150 << 30)
	disk.Available = size / 20
	start(150 << 30)
}
