package reconnect

import (
	"errors"
	"io/fs"
	"net/netip"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Sync makes an allocation's entry in the CNI cache, and its lease of host-local, outlast a power cut. Their writers do
// not sync them. Without the entry, [Pod] fails. An empty lease is never released.
func Sync(allocation, address string) error {
	return syncIn(assume.CNICache, assume.CNILeases, allocation, address)
}

func syncIn(cache, leases, allocation, address string) error {
	files, _ := filepath.Glob(filepath.Join(cache, "results", "*-"+allocation+"-*")) // an ID has no special characters
	if ip, err := netip.ParseAddr(address); err == nil {
		found, _ := filepath.Glob(filepath.Join(leases, "*", ip.WithZone("").String()))
		files = append(files, found...)
	}
	for _, file := range files {
		for _, path := range []string{file, filepath.Dir(file)} {
			if err := fsync.Path(path); err != nil && !errors.Is(err, fs.ErrNotExist) { // the pod can be gone
				return err
			}
		}
	}
	return nil
}
