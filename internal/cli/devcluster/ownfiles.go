package devcluster

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// ownFiles returns the entries of a state directory that [Cluster.Down] deletes.
func ownFiles(dir string) (paths []string) {
	for _, pattern := range []string{
		"run", "pki", "nomad-config", "etcd", "nomad", "nomad-server*", "images", "consul", "netbridge*", "kubeconfig*",
		"nomad-kubelet.yaml", "*.token", "metrics-server", devspec.State,
	} {
		names, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		for _, name := range names {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// checkNoUserFiles returns an error if a directory without a cluster has something that [Cluster.Down] would delete.
func checkNoUserFiles(dir string) error {
	if exists(filepath.Join(dir, devspec.State)) {
		return nil
	}
	for _, path := range ownFiles(dir) {
		entries, err := os.ReadDir(path)
		ofProve := len(entries) == 1 && filepath.Join(path, entries[0].Name()) == filepath.Join(dir, "run", "prove")
		if err != nil || len(entries) > 0 && !ofProve { // dev prove writes its files before the start
			return fmt.Errorf("%s exists, and dev down would delete it: move it away, or choose another --dir", path)
		}
	}
	return nil
}
