package sharedvolume

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestAttachStep(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/storage/csi-drivers.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"cephfs.csi.ceph.com":           "provisioner.attacher.enabled=false",
		"rook-ceph.cephfs.csi.ceph.com": "csi.cephFSAttachRequired=false",
		"seaweedfs-csi-driver":          "csiAttacher.enabled=false",
		"rbd.csi.ceph.com":              "use another StorageClass",
		"fs":                            "again with attachRequired: false",
	} {
		got := fmt.Sprint(access.Provisioner(name, nil, driver(t, "attachRequired: true")))
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
		for _, setting := range regexp.MustCompile(`\S+=false`).FindAllString(got, -1) {
			if !strings.Contains(string(docs), setting) {
				t.Errorf("docs/storage/csi-drivers.md lacks %s", setting)
			}
		}
	}
}
