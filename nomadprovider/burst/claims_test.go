package burst

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestWhichClaimsBurst(t *testing.T) {
	const (
		many, once = "ReadWriteMany", "ReadWriteOnce"
		nfs        = "volume: {spec: {nfs: {server: nas, path: /a}}}"
		listed     = "class: {provisioner: listed}, "
		unattached = "driver: {attachRequired: false}"
	)
	access := translate.HostAccess{NFSServers: []string{"nas"}, CSIDrivers: []string{"listed"}}
	for _, c := range []struct{ modes, objects, want string }{
		{many, nfs, ""},
		{"ReadOnlyMany", nfs, ""},
		{once, nfs, "never bursts"},
		{"ReadWriteOncePod", nfs, "never bursts"},
		{once + ", ReadOnlyMany", nfs, "never bursts"},
		{many, "volume: {spec: {nfs: {server: other, path: /a}}}", "hostAccess.nfsServers"},
		{many, "class: {provisioner: nfs.csi.k8s.io, parameters: {server: nas, share: /a}}", ""},
		{many, listed + unattached, ""},
		{once, listed + unattached, "never bursts"},
		{many, listed, "no CSIDriver object"},
		{many, listed + "driver: {}", "attachRequired"},
		{many, listed + "driver: {attachRequired: false, preventPodSchedulingIfMissing: true}", "no CSINode"},
		{many, "class: {provisioner: other}, " + unattached, "hostAccess.csiDrivers"},
		{many, "class: {provisioner: example.org/nfs}", "not bound"},
		{once, "class: {provisioner: example.org/path, volumeBindingMode: WaitForFirstConsumer}", "not a CSI driver"},
		{many, "", "not bound"},
		{many, "volume: {spec: {hostPath: {path: /a}}}", "path of a node"},
		{many, "volume: {spec: {iscsi: {}}}", "only regular nodes"},
		{once, "class: {provisioner: " + translate.CSIDriverHostVolume + "}", ""},
	} {
		var s claimcheck.Storage
		text := "{claim: {spec: {accessModes: [" + c.modes + "]}}, " + c.objects + "}"
		if err := yaml.UnmarshalStrict([]byte(text), &s); err != nil {
			t.Fatal(err)
		}
		if r := checkClaim("v", s, access, ""); (r == nil) != (c.want == "") ||
			r != nil && !strings.Contains(r.message, c.want) {
			t.Errorf("%s: got %+v, want %q", text, r, c.want)
		}
	}
}
