package translate

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// fieldValue returns the value of a downward API field for an environment variable. As on a kubelet, the variable is
// not updated while the container runs (podFieldSelectorRuntimeValue).
func (b *builder) fieldValue(path string) (text, error) {
	switch path {
	case "spec.nodeName":
		// Use the virtual node's name, because spec.nodeName is empty in a dry run.
		return literal(b.in.Node.Name), nil
	case FieldHostIP, "status.hostIPs":
		return b.hostAddress(), nil
	case "status.podIP", "status.podIPs":
		if b.ownAddress() {
			return b.podAddress()
		}
		return b.hostAddress(), nil
	}
	// An environment variable can refer to a single label or annotation, but not to the whole map.
	if v, err := FieldValue(b.pod, path); err == nil && path != "metadata.labels" && path != "metadata.annotations" {
		return literal(v), nil
	}
	return nil, fmt.Errorf("field label not supported: %s", path)
}

// subscript splits metadata.labels['x'] into metadata.labels and x.
func subscript(path string) (base, key string, ok bool) {
	base, rest, ok := strings.Cut(path, "['")
	if !ok || !strings.HasSuffix(rest, "']") || len(rest) < 3 || base == "" {
		return "", "", false
	}
	return base, rest[:len(rest)-2], true
}

// volumeField reports whether a downward API volume supports the field.
func volumeField(path string) bool {
	switch path {
	case "metadata.name", "metadata.namespace", "metadata.uid", "metadata.labels", "metadata.annotations":
		return true
	}
	base, _, ok := subscript(path)
	return ok && (base == "metadata.labels" || base == "metadata.annotations")
}

// resourceValue returns a request or limit in units of the divisor, rounded up. This follows
// ExtractContainerResourceValue in Kubernetes. For a limit that is not set, it uses [Inputs.Allocatable].
func (b *builder) resourceValue(c *container, ref *corev1.ResourceFieldSelector, field string) (string, error) {
	if ref.ContainerName != "" && ref.ContainerName != c.Name {
		c = b.containerNamed(ref.ContainerName)
		if c == nil {
			return "", fmt.Errorf("container %s not found", ref.ContainerName)
		}
	}
	part, name, ok := strings.Cut(ref.Resource, ".")
	list := c.Resources.Requests
	switch {
	case !ok || part != "limits" && part != "requests":
		return "", fmt.Errorf("unsupported container resource: %s", ref.Resource)
	case part == "limits":
		list = c.Resources.Limits
	}
	divisor := ref.Divisor
	if divisor.IsZero() {
		divisor = resource.MustParse("1")
	}
	q, present := list[corev1.ResourceName(name)]
	if part == "requests" && !present {
		q, present = c.Resources.Limits[corev1.ResourceName(name)]
	}
	if all := firstSet(b.pod.Spec.Resources).Limits[corev1.ResourceName(name)]; part == "limits" && q.IsZero() {
		q, present = all, present || !all.IsZero()
	}
	if all, known := b.in.Allocatable[corev1.ResourceName(name)]; part == "limits" && q.IsZero() && known {
		q, present = all, true
	}
	switch {
	case name == "cpu":
		if part == "limits" && !present {
			q = *resource.NewQuantity(max(1, int64(math.Ceil(float64(milliCPU(c.Container))/1000))), resource.DecimalSI)
			b.note(field, "the container has no limit: the value is the number of CPU cores that are reserved for it")
		}
		return roundUp(float64(q.MilliValue()) / float64(divisor.MilliValue())), nil
	case name == "memory":
		if part == "limits" && !present {
			q = *resource.NewQuantity(int64(b.memory(c.Container).reserve)*mebi, resource.BinarySI)
			b.note(field, "the container has no limit: the value is the memory that is reserved for it")
		}
	case name == "ephemeral-storage", strings.HasPrefix(name, "hugepages-"):
	default:
		return "", fmt.Errorf("unsupported container resource: %s", ref.Resource)
	}
	return roundUp(float64(q.Value()) / float64(divisor.Value())), nil
}

func roundUp(f float64) string {
	switch f = math.Ceil(f); {
	case math.IsNaN(f):
		f = 0
	case f > math.MaxInt64/2, f < -math.MaxInt64/2:
		return strconv.FormatFloat(f, 'f', 0, 64)
	}
	return strconv.FormatInt(int64(f), 10)
}

func (b *builder) containerNamed(name string) *container {
	if b.byName == nil {
		b.byName = map[string]*container{}
		for _, c := range b.containers() {
			b.byName[c.Name] = c
		}
	}
	return b.byName[name]
}
