package daemonsets

import (
	"os"
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestLargeAffinity(t *testing.T) {
	var term corev1.NodeSelectorTerm
	for i := range 3000 {
		term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{
			Key: "k" + strconv.Itoa(i), Operator: corev1.NodeSelectorOpNotIn, Values: []string{"a"}})
	}
	always := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{
		{Key: "z", Operator: corev1.NodeSelectorOpDoesNotExist}}}
	var set appsv1.DaemonSet
	set.Spec.Template.Spec = corev1.PodSpec{
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Affinity: &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
				NodeSelectorTerms: []corev1.NodeSelectorTerm{term, always}}}},
	}
	var node corev1.Node
	node.Labels = map[string]string{"type": "virtual-kubelet"}
	checks := Check("", []appsv1.DaemonSet{set}, []corev1.Node{node})
	if len(checks) != 1 || len(checks[0].Remedy) > 200 {
		t.Errorf("got %.300v, want one warning without a patch", checks)
	}
}

// TestUpdateOfCalico in test/burst runs the command for the manifests.
func TestCommandsForCalico(t *testing.T) {
	page, err := os.ReadFile("../../../docs/install/platforms.md")
	if err != nil {
		t.Fatal(err)
	}
	squeeze := func(text string) string { return strings.Join(strings.Fields(text), "") }
	set := appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "calico-node"}}
	set.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: "Exists", Effect: "NoSchedule"}}
	remedy := func() string {
		return Check("", []appsv1.DaemonSet{set}, []corev1.Node{{}})[0].Remedy
	}
	for _, owners := range [][]metav1.OwnerReference{
		nil, {{APIVersion: "operator.tigera.io/v1", Kind: "Installation", Name: "default", Controller: new(true)}},
	} {
		set.OwnerReferences = owners
		if got := remedy(); !strings.Contains(squeeze(string(page)), squeeze(got)) ||
			strings.Contains(got, "installation") != (owners != nil) {
			t.Errorf("for the owners %v, the manual has another command than %s", owners, got)
		}
	}
	// The operator's field replaces the whole affinity.
	set.Name, set.Spec.Template.Spec.Affinity = "csi-node-driver", &corev1.Affinity{PodAffinity: &corev1.PodAffinity{}}
	if got := remedy(); !strings.Contains(got, `"csiNodeDriverDaemonSet"`) || !strings.Contains(got, "podAffinity") {
		t.Errorf("got %s", got)
	}
}
