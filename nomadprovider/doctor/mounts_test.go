package doctor

import (
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

func TestSharedStorage(t *testing.T) {
	responses, client, config := healthyNomad(), testClient(), testConfig(nil)
	access := &config.VirtualNodes[0].HostAccess
	access.NFSServers, access.CSIDrivers = []string{"nas"}, []string{"fs", "fs2"}
	client["Meta"], responses["/v1/node/1"] = map[string]any{podmount.Meta: "a,fs2"}, client
	r := run(t, responses, config)
	expect(t, r, "mount.nfs", report.Warn, "nfs-common")
	expect(t, r, "CSI plugin fs", report.Warn, "plugins/fs/csi.sock")
	expect(t, r, "CSI plugin fs2", report.OK, "available")

	attached := &storagev1.CSIDriver{}
	attached.Name = "fs2"
	(&Doctor{Kube: fake.NewClientset(attached), Config: config}).sharedDrivers(t.Context(), r)
	expect(t, r, "CSIDriver fs", report.Warn, "not found")
	expect(t, r, "CSIDriver fs2", report.Warn, "attachRequired")
}
