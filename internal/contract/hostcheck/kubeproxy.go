package hostcheck

import (
	"io/fs"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// KubeProxyKernel is the oldest Linux for kube-proxy's nftables mode. From version 1.33 on, kube-proxy exits if the
// number is lower, whatever a distribution has added to its kernel (pkg/proxy/nftables/supported.go).
const KubeProxyKernel = "5.13"

// TooOldForKubeProxy reports whether a release of Linux, as uname -r prints it, is older than [KubeProxyKernel].
func TooOldForKubeProxy(release string) bool {
	v, err := version.ParseGeneric(release)
	return err == nil && v.LessThan(version.MustParseGeneric(KubeProxyKernel))
}

// KubeProxy returns a warning if the machine with the given root directory can run pods only outside the pod network.
func KubeProxy(root fs.FS) []report.Check {
	data, _ := fs.ReadFile(root, "proc/sys/kernel/osrelease") // an unknown release is not too old
	release := strings.TrimSpace(string(data))
	if !TooOldForKubeProxy(release) {
		return nil
	}
	return []report.Check{{Where: "this machine", What: "kernel for the pod network", Result: report.Warn, Found: release,
		Breaks: "kube-proxy cannot run here, so install refuses the pod network",
		Remedy: "upgrade to Linux " + KubeProxyKernel + " or later, or use nomad-kubelet install --no-pod-network"}}
}
