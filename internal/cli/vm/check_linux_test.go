package vm

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	deploy "github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// The StatefulSet of a VM that exists can create its pod despite a void name. So vm resize must not be refused for it.
func TestTryPodOfVMWithSlip(t *testing.T) {
	s, ctx := fakeSession(), t.Context()
	s.kube, s.namespace = kubetest.Start(t, netlab.New(t, "api"), "127.0.0.1").Kube, metav1.NamespaceDefault
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, manifest := range strings.Split(deploy.NamePolicies(), "\n---\n") {
		resource := "validatingadmissionpolicies"
		if strings.Contains(manifest, "kind: ValidatingAdmissionPolicyBinding") {
			resource = "validatingadmissionpolicybindings"
		}
		body, err := yaml.YAMLToJSON([]byte(manifest))
		must(nil, err)
		must(s.kube.AdmissionregistrationV1().RESTClient().Post().Resource(resource).
			SetHeader("Content-Type", "application/json").Body(body).DoRaw(ctx))
	}
	class := &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: vmClass}, Handler: vmClass}
	must(s.kube.NodeV1().RuntimeClasses().Create(ctx, class, metav1.CreateOptions{}))
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
	must(s.kube.CoreV1().ServiceAccounts(s.namespace).Create(ctx, account, metav1.CreateOptions{}))

	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "web"}}
	template := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"nomad-kubelet.io/vm-scren": "true"}},
		Spec:       corev1.PodSpec{RuntimeClassName: new(vmClass), Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
	err := s.tryPod(ctx, set, template, false)
	for end := time.Now().Add(time.Minute); err == nil && time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		err = s.tryPod(ctx, set, template, false) // the policies take effect after a moment
	}
	if err == nil || !strings.Contains(err.Error(), "did you mean") {
		t.Fatalf("a new VM gets the error %v", err)
	}
	set.UID = "exists"
	if err := s.tryPod(ctx, set, template, true); err != nil {
		t.Errorf("a VM that exists gets the error %v", err)
	}
}
