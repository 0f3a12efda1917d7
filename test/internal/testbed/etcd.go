package testbed

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// SaveEtcd copies the data of a cluster's etcd, and returns the directory of the copy.
func SaveEtcd(tb testing.TB, c *devcluster.Cluster) (backup string) {
	tb.Helper()
	backup = tb.TempDir()
	Must(tb, c.Signal(devcluster.Etcd, syscall.SIGSTOP))
	err := os.CopyFS(backup, os.DirFS(filepath.Join(c.Dir(), "etcd")))
	Must(tb, errors.Join(err, c.Signal(devcluster.Etcd, syscall.SIGCONT)))
	return backup
}

// RestoreEtcd restarts the control plane with the result of [SaveEtcd]. With an empty directory, it is a new cluster.
func RestoreEtcd(tb testing.TB, c *devcluster.Cluster, backup string) {
	tb.Helper()
	parts := []string{devcluster.Etcd, devcluster.APIServer, devcluster.ControllerManager, devcluster.Scheduler}
	for i := range parts {
		Must(tb, c.Kill(tb.Context(), parts[len(parts)-1-i]))
	}
	dir := filepath.Join(c.Dir(), "etcd")
	Must(tb, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700), os.CopyFS(dir, os.DirFS(backup))))
	for _, name := range parts {
		Must(tb, c.Start(tb.Context(), name))
	}
}
