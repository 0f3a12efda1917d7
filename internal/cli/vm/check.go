package vm

import (
	"context"
	"fmt"
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

var dryRun = metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}

// mostNameLength leaves room in a label for the revision of a StatefulSet.
const mostNameLength = 52

func checkName(kind, name string) error {
	if len(name) > mostNameLength || len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("%.100q cannot be the name of a %s: use up to %d lower case letters, digits and inner dashes",
			name, kind, mostNameLength)
	}
	return nil
}

// tryPod asks the API server, and through it our webhook, whether a StatefulSet could create a pod from a template.
func (s *session) tryPod(ctx context.Context, set *appsv1.StatefulSet, t corev1.PodTemplateSpec, replaces bool) error {
	pod := &corev1.Pod{Spec: *t.Spec.DeepCopy(), ObjectMeta: metav1.ObjectMeta{
		GenerateName: set.Name + "-", Annotations: t.Annotations, Labels: map[string]string{labelVM: "check"},
	}}
	maps.Copy(pod.Labels, t.Labels)
	if set.UID != "" { // the pods of a workload that exists may have void names
		pod.OwnerReferences = []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "StatefulSet", Name: set.Name, UID: set.UID, Controller: new(true)},
		}
	}
	for _, claim := range set.Spec.VolumeClaimTemplates {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim.Name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name + "-" + set.Name + "-0"},
		}})
	}
	_, err := s.kube.CoreV1().Pods(s.namespace).Create(ctx, pod, dryRun)
	switch text := fmt.Sprint(err); {
	case err == nil:
	case replaces && strings.Contains(text, "exceeded quota"): // it still counts the old pod
	case strings.Contains(text, "error looking up service account"): // a new namespace gets it in a moment
	case strings.Contains(text, "RuntimeClass") && strings.Contains(text, "not found"):
		return fmt.Errorf("%w: install nomad-kubelet, or set --site", err)
	default:
		_, reason, ours := strings.Cut(text, `.nomad-kubelet.io" denied the request: `)
		if ours {
			text = reason
		}
		return fmt.Errorf("VM %s would not run: %s", set.Name, text)
	}
	return nil
}

// checkFree returns an error if a new VM would take over what exists.
func (s *session) checkFree(all inventory, name string, claims []*corev1.PersistentVolumeClaim) error {
	for _, set := range all.sets {
		if set.Name == name {
			return fmt.Errorf("namespace %s has a StatefulSet %s already: use another name", s.namespace, name)
		}
	}
	for _, m := range all.machines() {
		if m.name == name {
			return fmt.Errorf("namespace %s has a VM %s already: use another name", s.namespace, name)
		}
	}
	for _, pod := range all.pods {
		if pod.Name == name+"-0" {
			return fmt.Errorf("namespace %s has a pod %s already: use another name", s.namespace, pod.Name)
		}
	}
	for _, claim := range claims {
		if all.claim(s.namespace, claim.Name) != nil {
			return fmt.Errorf("claim %s is left from an earlier VM: use another name, or erase it with kubectl delete pvc %[1]s",
				claim.Name)
		}
	}
	return nil
}
