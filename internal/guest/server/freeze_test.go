package server

import (
	"slices"
	"testing"
)

// Each writable file system on a device is frozen once, at the mount point that nothing hides.
func TestDiskMounts(t *testing.T) {
	got := diskMounts(`21 1 254:1 / / rw,relatime shared:1 - ext4 /dev/root rw,discard
22 21 0:20 / /run rw,nosuid - tmpfs tmpfs rw,mode=755
23 21 0:31 /home /my\040home rw - btrfs /dev/vdb rw,subvol=/home
24 21 11:0 / /seed ro - iso9660 /dev/sr0 ro
25 22 254:32 / /run/nomad-kubelet/disks/a rw - ext4 /dev/vdc rw
26 21 254:32 /sub /data ro - ext4 /dev/vdc rw
27 21 0:40 / /nfs rw - nfs4 server:/export rw
`)
	if want := []string{"/", "/my home", "/run/nomad-kubelet/disks/a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
