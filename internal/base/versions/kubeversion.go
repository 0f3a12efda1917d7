package versions

import (
	"regexp"
	"runtime/debug"
	"strings"

	utilversion "k8s.io/apimachinery/pkg/util/version"
)

// OldestKubernetes is the oldest supported API server. It must match kubeVersion in deploy/kubernetes/Chart.yaml.
const OldestKubernetes = "1.31"

// fallbackKubernetes is used if the binary has no build information.
const fallbackKubernetes = "v1.37.0"

var notInBuildMetadata = regexp.MustCompile(`[^0-9A-Za-z.-]+`)

// Kubelet returns the kubelet version that the Node reports, for example v1.37.2+nomad-kubelet.0.1.0. Here, v1.37.2 is
// the Kubernetes version, and 0.1.0 is this program's version.
func Kubelet(own, apiServer string) string {
	own = strings.Trim(notInBuildMetadata.ReplaceAllString(strings.TrimPrefix(own, "v"), "-"), "-.")
	if own == "" {
		own = "dev"
	}
	kubernetes := release()
	// A kubelet must not be newer than the API server, so report the lower of the two versions.
	if v, err := utilversion.ParseGeneric(apiServer); err == nil && v.LessThan(utilversion.MustParse(kubernetes)) {
		kubernetes = "v" + v.String()
	}
	return kubernetes + "+nomad-kubelet." + own
}

// ProbeUserAgent returns the user agent of the kubelet's probes, for example
// kube-probe/1.35.
func ProbeUserAgent() string {
	major, rest, _ := strings.Cut(strings.TrimPrefix(release(), "v"), ".")
	minor, _, _ := strings.Cut(rest, ".")
	return "kube-probe/" + major + "." + minor
}

// release returns the Kubernetes release of the libraries in this program.
func release() string {
	v := fallbackKubernetes
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path != "k8s.io/apimachinery" {
				continue
			}
			if m.Replace != nil {
				m = m.Replace
			}
			v = releaseOf(m.Version)
		}
	}
	return v
}

// releaseOf converts the version of a k8s.io module to the Kubernetes
// release: v0.35.4 becomes v1.35.4.
func releaseOf(module string) string {
	if rest, ok := strings.CutPrefix(module, "v0."); ok {
		return "v1." + rest
	}
	return fallbackKubernetes
}
