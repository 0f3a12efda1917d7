package reconnect

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containernetworking/cni/libcni"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// After a reboot, Nomad itself connects a VM again, before any agent runs. The plugin host-local refuses that if the
// allocation still has a lease, and Nomad then fails the allocation. So the agent takes over the lease of each VM.

// ownerPrefix begins the content of such a lease. The directory of the allocation follows.
const ownerPrefix = "nomad-kubelet:"

// VM protects the address of the allocation in a directory against a reboot, and returns it. If Nomad has connected the
// allocation again since the last call, the VM gets its former address back. The guest must not run in that case.
func VM(ctx context.Context, dir string, pluginDirs []string) (address string, err error) {
	allocation := filepath.Base(dir)
	cni := libcni.NewCNIConfigWithCacheDir(pluginDirs, assume.CNICache, nil)
	was, network, err := attachment(cni, allocation)
	if err != nil {
		return "", err
	}
	address, _ = addresses(cni, network, &libcni.RuntimeConf{ContainerID: allocation, IfName: was.IfName})
	leases := filepath.Join(assume.CNILeases, network.Name)
	for file, owner := range ownLeases(leases) {
		if former := filepath.Base(file); owner == dir && address != "" && former != address {
			if err := os.Remove(file); err != nil {
				return "", err
			}
			namespace := filepath.Join(assume.NetworkNamespaces, allocation)
			if address, err = connect(ctx, allocation, namespace, former, pluginDirs); err != nil {
				return "", err
			}
		}
	}
	if address == "" {
		return "", nil
	}
	return address, takeLease(ctx, filepath.Join(leases, address), dir)
}

// takeLease does nothing if host-local has no lease for the allocation in that file.
func takeLease(ctx context.Context, file, dir string) error {
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	lock, err := filelock.Exclusive(ctx, filepath.Join(filepath.Dir(file), "lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	if owner, _ := os.ReadFile(file); !strings.HasPrefix(string(owner), filepath.Base(dir)) {
		return nil
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_TRUNC|os.O_SYNC, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(ownerPrefix + dir)
	return errors.Join(err, f.Close())
}

// ownLeases returns the directory of the allocation for each lease of an agent in the matching directories.
func ownLeases(dirs string) map[string]string {
	own := map[string]string{}
	files, _ := filepath.Glob(filepath.Join(dirs, "*")) // the name of a network has no special characters
	for _, file := range files {
		data, _ := os.ReadFile(file) // the lease can be gone
		if dir, ours := strings.CutPrefix(string(data), ownerPrefix); ours {
			own[file] = dir
		}
	}
	return own
}

// ReleaseVMs frees the addresses of the VMs whose allocations Nomad has removed.
func ReleaseVMs() (err error) {
	for file, dir := range ownLeases(filepath.Join(assume.CNILeases, "*")) {
		if _, missing := os.Stat(dir); errors.Is(missing, fs.ErrNotExist) {
			err = errors.Join(err, os.RemoveAll(file))
		}
	}
	return err
}
