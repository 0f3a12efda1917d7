package sharedvolume

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"sigs.k8s.io/yaml"
)

var access = Access{
	NFSServers: []string{"NAS", "fd00::1", "whole"}, CSIDrivers: []string{"fs"},
	NFSPaths: []string{"nas:/a/", "nas:/a/deep", "[fd00::1]:/six", "whole:/"},
}

// parse returns nil for an empty text.
func parse[T any](t *testing.T, text string) (out *T) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(text), &out); err != nil {
		t.Fatal(err)
	}
	return out
}

var volume, driver = parse[corev1.PersistentVolumeSpec], parse[storagev1.CSIDriverSpec]

func ofNFSDriver(attributes string) string {
	return "csi: {driver: nfs.csi.k8s.io, volumeHandle: any, volumeAttributes: {" + attributes + "}}"
}

func TestID(t *testing.T) {
	want := ID(volume(t, "nfs: {server: nas, path: /a/b}"))
	if want != "shared.5aa092a54505b3271c4a8aec5c2f42ae" {
		t.Errorf("got %s, but jobs and saved VMs depend on the old ID", want)
	}
	for text, same := range map[string]bool{
		"nfs: {server: NAS, path: //a/./b/, readOnly: true}": true,
		ofNFSDriver("server: nas, share: /a/b"):              true,
		ofNFSDriver("Server: nas, share: a, subDir: b"):      true,

		ofNFSDriver("server: nas, share: /a, subdir: '${pvc.metadata.name}', csi.storage.k8s.io/pvc/name: b"): true,

		"nfs: {server: nas, path: /a/B}":              false,
		"nfs: {server: other, path: /a/b}":            false,
		"csi: {driver: fs, volumeHandle: 'nas:/a/b'}": false,
	} {
		if got := ID(volume(t, text)); got == "" || (got == want) != same {
			t.Errorf("%s: got %q", text, got)
		}
	}
}

func TestVolume(t *testing.T) {
	const fs, plain = "csi: {driver: fs, volumeHandle: a}", "attachRequired: false\n"
	for _, tc := range [][3]string{
		{"nfs: {server: nas, path: /any}", "", "<nil>"},
		{"nfs: {server: nas2, path: /a}", "", "hostAccess.nfsServers"},
		{"nfs: {server: nas, path: /a}\nmountOptions: ['hard,bind']", "", "option bind"},
		{"nfs: {server: nas, path: /a}\nvolumeMode: Block", "", "Block"},
		{ofNFSDriver("server: nas, share: /, mountPermissions: '0777'"), "", "<nil>"},
		{ofNFSDriver("server: nas, share: /, mountPermissions: '999'"), "", "octal"},
		{ofNFSDriver("server: nas, share: /, mountOptions: addr=192.0.2.1"), "", "option addr"},
		{ofNFSDriver("server: nas, share: /a, subdir: ../b"), "", "'..'"},
		{ofNFSDriver("server: nas"), "", "server and share"},
		{fs, plain, "<nil>"},
		{fs, "", "no CSIDriver object"},
		{fs, "{}", "has attachRequired"},
		{fs, plain + "tokenRequests: [{audience: a}]", "tokenRequests"},
		{fs, plain + "requiresRepublish: true", "requiresRepublish"},
		{fs, plain + "volumeLifecycleModes: [Ephemeral]", "Ephemeral"},
		{"csi: {driver: other, volumeHandle: a}", plain, "hostAccess.csiDrivers"},
	} {
		if err := access.Volume(volume(t, tc[0]), driver(t, tc[1])); !strings.Contains(fmt.Sprint(err), tc[2]) {
			t.Errorf("%q: got %v", tc, err)
		}
		if (Access{}).Volume(volume(t, tc[0]), driver(t, tc[1])) == nil {
			t.Errorf("%q is allowed by default", tc)
		}
	}
}

func TestInline(t *testing.T) {
	for _, tc := range [][3]string{
		{"nas", "/a", `nas:/a ""`}, {"nas", "/a//b/c/", `nas:/a "b/c"`}, {"nas", "/a/deep/x", `nas:/a/deep "x"`},
		{"fd00:0::1", "/six/x", `[fd00::1]:/six "x"`}, {"whole", "/", `whole:/ ""`}, {"whole", "/x", `whole:/ "x"`},
		{"nas", "/ab", "nfsPaths"}, {"nas", "/", "nfsPaths"}, {"nas", "/six", "nfsPaths"}, {"other", "/a", "nfsServers"},
		{"nas", "/a/../b", "'..'"}, {"nas", "a", "absolute"}, {"nas", "/a/\n", "control"},
		{"-oremount", "/a", "host name"}, {"nas,other", "/a", "host name"}, {"nas:/b", "/a", "host name"},
		{"nas -o x", "/a", "host name"}, {"fd00::1%a,b", "/six", "host name"}, {"", "/a", "host name"},
	} {
		prefix, rest, err := access.Inline(&corev1.NFSVolumeSource{Server: tc[0], Path: tc[1]})
		got := fmt.Sprintf("%s %q", prefix, rest)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tc[2]) {
			t.Errorf("%q: got %s", tc, got)
		}
	}
}

func TestChangesGroup(t *testing.T) {
	const typed = "csi: {driver: fs, volumeHandle: a, fsType: ext4}\naccessModes: "
	for tc, want := range map[[2]string]bool{
		{typed + "[ReadWriteMany]", "fsGroupPolicy: File"}: true, {typed + "[ReadWriteOnce]", "fsGroupPolicy: None"}: false,
		{typed + "[ReadWriteOnce]", "{}"}: true, {typed + "[ReadWriteMany]", ""}: false,
		{"nfs: {server: nas, path: /a}", ""}: false,
	} {
		if ChangesGroup(volume(t, tc[0]), driver(t, tc[1])) != want {
			t.Errorf("%q: want %v", tc, want)
		}
	}
}

func TestValidate(t *testing.T) {
	bad := Access{
		NFSServers: []string{"nas:/a", "*"}, NFSPaths: []string{"/a", "unlisted:/a"},
		CSIDrivers: []string{"nfs.csi.k8s.io", "csi.nomad-kubelet.io", "../a"},
	}
	if len(access.Validate()) > 0 || len(bad.Validate()) != 7 {
		t.Errorf("got %v and %v", access.Validate(), bad.Validate())
	}
}
