package dryrun

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/slips"
)

var (
	clusterKinds = []string{"Namespace", "Node", "PersistentVolume", "StorageClass", "CSIDriver", "RuntimeClass"}
	// copyingKinds get the labels or annotations of another object from a controller.
	copyingKinds = []string{"Endpoints", "EndpointSlice", "ControllerRevision"}
)

func (m *manifests) warnOfSlips(source, kind string, o metav1.Object) {
	for _, slip := range slips.In(kind, o, m.vms) {
		configured := func(key string) bool { return strings.HasSuffix(slip.Field, "["+key+"]") }
		verdict := "warning"
		if slip.Certain() && !slices.ContainsFunc(m.nodeKeys, configured) && metav1.GetControllerOfNoCopy(o) == nil {
			verdict = "refused"
			m.refusedSlips++
		}
		m.slips = append(m.slips, fmt.Sprintf("%.600s: %s: %.1000s", source, verdict, slip))
	}
}

// checkNames notes our names in an object that have no effect.
func (m *manifests) checkNames(kind string, o metav1.Object) {
	name := o.GetName()
	if !slices.Contains(clusterKinds, kind) {
		name = cmp.Or(o.GetNamespace(), m.namespace) + "/" + name
	}
	m.warnOfSlips(kind+" "+name, kind, o)
}

// checkOtherNames is checkNames for a kind that the command does not decode.
func (m *manifests) checkOtherNames(kind string, doc []byte) {
	if kind == "RuntimeClass" {
		var o struct{ Scheduling *nodev1.Scheduling }
		_ = json.Unmarshal(doc, &o) // it reads on after a value of the wrong type
		m.checkNames(kind, &nodev1.RuntimeClass{ObjectMeta: metadataIn(doc), Scheduling: o.Scheduling})
	} else if kind != "" && !slices.Contains(copyingKinds, kind) {
		m.checkNames(kind, new(metadataIn(doc)))
	}
}

// metadataIn returns the name, the labels and the annotations of a document, as far as they are valid.
func metadataIn(doc []byte) metav1.ObjectMeta {
	var o struct {
		Metadata struct {
			Name, Namespace     string
			Labels, Annotations map[string]string
		}
	}
	_ = json.Unmarshal(doc, &o) // it reads on after a value of the wrong type
	m := o.Metadata
	return metav1.ObjectMeta{Name: m.Name, Namespace: m.Namespace, Labels: m.Labels, Annotations: m.Annotations}
}

// checkNames checks the pod whose spec is at a path. The object's own metadata counts with its first template.
func (o *customObject) checkNames(path string, pod *corev1.Pod) {
	template, isTemplate := strings.CutSuffix(path, ".spec")
	if !isTemplate || template == "" {
		o.set.warnOfSlips(o.source(path), o.kind.Kind, pod)
		return
	}
	o.set.checkNames(o.kind.Kind, &slips.Custom{
		ObjectMeta: o.own, Path: template[1:] + ".",
		Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
	})
	o.own.Labels, o.own.Annotations = nil, nil
}
