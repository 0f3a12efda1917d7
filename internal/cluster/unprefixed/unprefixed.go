// Package unprefixed finds our labels and annotations whose prefix is missing or misspelled. Nothing reads them.
//
// The policy nomad-kubelet-prefixes in deploy/kubernetes/webhook.yaml has the same rules, for kubectl's warnings.
package unprefixed

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const prefix = translate.Domain + "/"

// The names that users set, by the kind of object. Others use the names of our labels, too, so the value must be ours.
var (
	annotations = map[string][]string{
		"Namespace": {"consul-export", "consul-import"},
		"Service": {"consul-export", "consul-import", "consul-port", "consul-service", "consul-tag",
			"nomad-import", "nomad-port", "nomad-tag"},
		"Pod": strings.Fields(`affinities constraints image-checksum sandbox-network vm-address vm-cds vm-cmdline
			vm-cpu-topology vm-definition vm-disk-bus vm-firmware vm-firmware-vars vm-hugepages vm-image-path vm-initrd
			vm-kernel vm-network vm-network-card vm-network-config vm-on-stop vm-pci-devices vm-ready vm-root-volume
			vm-screen vm-ssh-keys vm-tpm vm-user-data vm-user-data-from`),
	}
	labels = map[string][]string{
		"Namespace":             {"network-policies=ignore", "run=always", "run=never", "run=sandbox"},
		"PersistentVolumeClaim": {"run=never"},
		"Pod":                   {"burst=never", "run=never"},
	}
	// besideRun are the labels with any value. They count only in a namespace that is meant for Nomad.
	besideRun = []string{"node", "site"}
)

// Key is a label or an annotation that lacks our prefix.
type Key struct {
	// What is "label" or "annotation".
	What            string
	Written, Wanted string
}

func (k Key) String() string {
	return "the " + k.What + " " + k.Written + " has no effect: write " + k.Wanted
}

// In returns the keys of a pod, a claim, a namespace or a Service. Other objects have none.
func In(object metav1.Object) []Key {
	switch o := object.(type) {
	case *corev1.Pod:
		keys := inKind("Pod", o)
		for _, v := range o.Spec.Volumes {
			if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
				keys = append(keys, inKind("PersistentVolumeClaim", v.Ephemeral.VolumeClaimTemplate)...)
			}
		}
		return slices.Compact(keys)
	case *corev1.PersistentVolumeClaim:
		return inKind("PersistentVolumeClaim", o)
	case *corev1.Namespace:
		return inKind("Namespace", o)
	case *corev1.Service:
		return inKind("Service", o)
	}
	return nil
}

func inKind(kind string, o metav1.Object) []Key {
	sends := func(key string) bool { return o.GetLabels()[key] == "always" || o.GetLabels()[key] == "sandbox" }
	isLabel := func(name, value string) bool {
		if kind == "Pod" && name == "run" && value == o.GetName() { // from kubectl run
			return false
		}
		return slices.Contains(labels[kind], name+"="+value) ||
			kind == "Namespace" && slices.Contains(besideRun, name) && (sends("run") || sends(prefix+"run"))
	}
	isAnnotation := func(name, _ string) bool { return slices.Contains(annotations[kind], name) }
	return append(find("label", o.GetLabels(), isLabel), find("annotation", o.GetAnnotations(), isAnnotation)...)
}

// find returns at most one key for each of our names, and none if the name is also there with its prefix.
func find(what string, all map[string]string, ours func(name, value string) bool) (keys []Key) {
	written := map[string]string{}
	for key, value := range all {
		name := key
		if strings.HasPrefix(key, "nomad") {
			name = key[strings.Index(key, "/")+1:]
		}
		if _, right := all[prefix+name]; !right && ours(name, value) {
			written[name] = max(written[name], key)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(written)) {
		keys = append(keys, Key{what, written[name], prefix + name})
	}
	return keys
}
