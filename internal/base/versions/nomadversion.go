package versions

import "k8s.io/apimachinery/pkg/util/version"

// Older reports whether the first version is older than the second. An empty or invalid version is older than all
// others.
func Older(a, b string) bool {
	va, err := version.ParseSemantic(a)
	if err != nil {
		return true
	}
	vb, err := version.ParseSemantic(b)
	return err == nil && va.LessThan(vb)
}

// Lowest returns the older of two versions. An empty version is unknown and is ignored.
func Lowest(a, b string) string {
	if a == "" || b != "" && Older(b, a) {
		return b
	}
	return a
}
