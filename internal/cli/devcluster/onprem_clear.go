package devcluster

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// clearOnPremNode removes what containerd and the kubelet left on the machine. The caller must first stop both
// programs and remove their mounts.
func (c *Cluster) clearOnPremNode() error {
	if !c.opts.OnPremNode {
		return nil
	}
	_, subnet, err := net.ParseCIDR(c.onPremSubnet().String())
	if err != nil {
		return err
	}
	errs := []error{c.deleteBridge(c.onPremBridge()), RemoveAll(c.onPremDir())}
	c.clearFirewall(subnet)
	// Remove the links to the pods' logs. The kubelet creates them in this directory even if PodLogsDir is set.
	links, _ := filepath.Glob("/var/log/containers/*.log")
	for _, link := range links {
		if to, err := os.Readlink(link); err == nil && strings.HasPrefix(to, c.onPremDir()+"/") {
			errs = append(errs, os.Remove(link))
		}
	}
	// Remove the files that the CNI library cached for the networks of killed pods.
	results, _ := filepath.Glob("/var/lib/cni/results/" + c.onPremBridge() + "-*")
	for _, result := range results {
		errs = append(errs, os.Remove(result))
	}
	if !programRunning("kubelet") {
		groups, _ := filepath.Glob("/sys/fs/cgroup/*/kubepods")
		for _, dir := range groups {
			removeCgroup(dir)
		}
	}
	// All containerd processes share these directories, so remove only empty ones.
	for _, dir := range []string{"runc/k8s.io", "runc", "s", ""} {
		os.Remove(filepath.Join("/run/containerd", dir))
	}
	return errors.Join(errs...)
}
