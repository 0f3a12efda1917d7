package slips

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
)

// Custom is a custom resource with a pod template.
type Custom struct {
	metav1.ObjectMeta
	// Path is that of the template, with a dot at its end.
	Path     string
	Template corev1.PodTemplateSpec
}

// spot is a field of an object that has keys.
type spot struct {
	path  string
	place names.Place
	keys  map[string]string
	// template has the same field of the pod template, if the spot is around one.
	template map[string]string
}

// subject is an object, taken apart.
type subject struct {
	spots []spot
	// pod is the pod or the pod template, or nil. path leads to it.
	pod  *corev1.PodTemplateSpec
	path string
	// claims are those of a StatefulSet.
	claims []corev1.PersistentVolumeClaim
}

func newSubject(kind string, object metav1.Object) *subject {
	s := &subject{path: "spec.template."}
	switch o := object.(type) {
	case *corev1.Pod:
		s.pod, s.path = &corev1.PodTemplateSpec{ObjectMeta: o.ObjectMeta, Spec: o.Spec}, ""
	case *corev1.ReplicationController:
		s.pod = cmp.Or(o.Spec.Template, &corev1.PodTemplateSpec{})
	case *appsv1.Deployment:
		s.pod = &o.Spec.Template
	case *appsv1.ReplicaSet:
		s.pod = &o.Spec.Template
	case *appsv1.DaemonSet:
		s.pod = &o.Spec.Template
	case *appsv1.StatefulSet:
		s.pod, s.claims = &o.Spec.Template, o.Spec.VolumeClaimTemplates
	case *batchv1.Job:
		s.pod = &o.Spec.Template
	case *batchv1.CronJob:
		s.pod, s.path = &o.Spec.JobTemplate.Spec.Template, "spec.jobTemplate.spec.template."
		s.addMetadata("spec.jobTemplate.", names.Workload, &o.Spec.JobTemplate)
	case *Custom:
		s.pod, s.path = &o.Template, o.Path
	default:
		s.addMetadata("", kind, o)
		return s
	}
	if s.path != "" {
		s.addMetadata("", names.Workload, object)
	}
	s.addMetadata(s.path, names.Pod, s.pod)
	for _, c := range s.claims {
		s.addMetadata("spec.volumeClaimTemplates["+c.Name+"].", names.Claim, &c)
	}
	for _, v := range s.pod.Spec.Volumes {
		if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
			path := s.path + "spec.volumes[" + v.Name + "].ephemeral.volumeClaimTemplate."
			s.addMetadata(path, names.Claim, v.Ephemeral.VolumeClaimTemplate)
		}
	}
	s.addScheduling(&s.pod.Spec)
	return s
}

func (s *subject) addMetadata(path, kind string, o metav1.Object) {
	var template metav1.ObjectMeta
	if kind == names.Workload {
		template = s.pod.ObjectMeta
	}
	add := func(field string, keys, template map[string]string) {
		s.spots = append(s.spots, spot{path + "metadata." + field, names.Place{Kind: kind, Field: field}, keys, template})
	}
	add(names.Labels, o.GetLabels(), template.Labels)
	add(names.Annotations, o.GetAnnotations(), template.Annotations)
}

func (s *subject) addScheduling(spec *corev1.PodSpec) {
	add := func(path, field string) map[string]string {
		keys := map[string]string{}
		s.spots = append(s.spots, spot{path: s.path + path, place: names.Place{Kind: names.Pod, Field: field}, keys: keys})
		return keys
	}
	selector, tolerations := add("spec.nodeSelector", names.Selector), add("spec.tolerations", names.Tolerations)
	spread, affinity := add("spec.topologySpreadConstraints", names.Selector), add("spec.affinity.nodeAffinity", names.Selector)
	for key := range spec.NodeSelector {
		selector[key] = ""
	}
	for _, t := range spec.Tolerations {
		tolerations[t.Key] = ""
	}
	for _, c := range spec.TopologySpreadConstraints {
		spread[c.TopologyKey] = ""
	}
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return
	}
	var terms []corev1.NodeSelectorTerm
	if required := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
		terms = append(terms, required.NodeSelectorTerms...)
	}
	for _, preferred := range spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		terms = append(terms, preferred.Preference)
	}
	for _, term := range terms {
		for _, e := range term.MatchExpressions {
			affinity[e.Key] = ""
		}
	}
}
