package sharedvolume

import (
	"fmt"
	"strings"
)

// attachSettings has the drivers that work without an attach step, although their charts turn it on. The key is the end
// of the driver's name, to which Rook adds its namespace. docs/storage/csi-drivers.md has the same settings.
var attachSettings = map[string]string{
	"cephfs.csi.ceph.com": "provisioner.attacher.enabled=false in the chart ceph-csi-cephfs, " +
		"drivers.cephfs.attachRequired=false in ceph-csi-drivers, or csi.cephFSAttachRequired=false in rook-ceph",
	"seaweedfs-csi-driver": "csiAttacher.enabled=false in the chart seaweedfs-csi-driver",
}

// attachError is the error for a driver with attachRequired. That field cannot change.
func attachError(driver string) error {
	fix := "use another StorageClass, such as nomad-host-volume, or, if its vendor allows that, " +
		"create its CSIDriver object again with attachRequired: false"
	for suffix, setting := range attachSettings {
		if strings.HasSuffix(driver, suffix) {
			fix = "delete its CSIDriver object, and set " + setting + " (docs/storage/csi-drivers.md)"
		}
	}
	return fmt.Errorf("CSI driver %s has attachRequired, which Nomad clients do not support: %s", driver, fix)
}
