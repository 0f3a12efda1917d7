package slips

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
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
		s.addRulesForPods(o)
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

// addRule adds a field whose keys are the labels or taints of a Node. The caller fills the result.
func (s *subject) addRule(path, field string) map[string]string {
	keys := map[string]string{}
	s.spots = append(s.spots, spot{path: path, place: names.Place{Kind: names.Pod, Field: field}, keys: keys})
	return keys
}

func (s *subject) addSelector(path string, nodeSelector map[string]string, tolerations []corev1.Toleration) {
	selected, tolerated := s.addRule(path+"nodeSelector", names.Selector), s.addRule(path+"tolerations", names.Tolerations)
	for key := range nodeSelector {
		selected[key] = ""
	}
	for _, t := range tolerations {
		tolerated[t.Key] = ""
	}
}

func (s *subject) addNodeAffinity(path string, required *corev1.NodeSelector, preferred []corev1.PreferredSchedulingTerm) {
	var terms []corev1.NodeSelectorTerm
	if required != nil {
		terms = append(terms, required.NodeSelectorTerms...)
	}
	for _, p := range preferred {
		terms = append(terms, p.Preference)
	}
	keys := s.addRule(path, names.Selector)
	for _, term := range terms {
		for _, e := range term.MatchExpressions {
			keys[e.Key] = ""
		}
	}
}

func (s *subject) addPodAffinity(path string, a *corev1.PodAffinity) {
	if a == nil {
		return
	}
	keys := s.addRule(path, names.Selector)
	for _, term := range a.RequiredDuringSchedulingIgnoredDuringExecution {
		keys[term.TopologyKey] = ""
	}
	for _, p := range a.PreferredDuringSchedulingIgnoredDuringExecution {
		keys[p.PodAffinityTerm.TopologyKey] = ""
	}
}

func (s *subject) addScheduling(spec *corev1.PodSpec) {
	path := s.path + "spec."
	s.addSelector(path, spec.NodeSelector, spec.Tolerations)
	spread := s.addRule(path+"topologySpreadConstraints", names.Selector)
	for _, c := range spec.TopologySpreadConstraints {
		spread[c.TopologyKey] = ""
	}
	if spec.Affinity == nil {
		return
	}
	if a := spec.Affinity.NodeAffinity; a != nil {
		s.addNodeAffinity(path+"affinity.nodeAffinity",
			a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	s.addPodAffinity(path+"affinity.podAffinity", spec.Affinity.PodAffinity)
	s.addPodAffinity(path+"affinity.podAntiAffinity", (*corev1.PodAffinity)(spec.Affinity.PodAntiAffinity))
}

// addRulesForPods adds the fields with which an object without a pod chooses the Nodes of the pods that use it.
func (s *subject) addRulesForPods(object metav1.Object) {
	switch o := object.(type) {
	case *nodev1.RuntimeClass:
		scheduling := cmp.Or(o.Scheduling, &nodev1.Scheduling{})
		s.addSelector("scheduling.", scheduling.NodeSelector, scheduling.Tolerations)
	case *corev1.PersistentVolume:
		if a := o.Spec.NodeAffinity; a != nil {
			s.addNodeAffinity("spec.nodeAffinity", a.Required, nil)
		}
	case *storagev1.StorageClass:
		if len(o.AllowedTopologies) == 0 {
			return
		}
		keys := s.addRule("allowedTopologies", names.Selector)
		for _, term := range o.AllowedTopologies {
			for _, e := range term.MatchLabelExpressions {
				keys[e.Key] = ""
			}
		}
	}
}
