package install

import (
	"errors"
	"testing"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"
)

// The errors are those of k8s.io/apiserver/pkg/admission/plugin/namespace/lifecycle, and that of a quota.
func TestDeletedNamespaceSaysNothingOfTheWebhook(t *testing.T) {
	claims := corev1.Resource("persistentvolumeclaims")
	terminating := apierrors.NewForbidden(claims, "status-", errors.New("it is being terminated"))
	terminating.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: corev1.NamespaceTerminatingCause}}
	gone := apierrors.NewNotFound(corev1.Resource("namespaces"), "shop")
	quota := apierrors.NewForbidden(claims, "status-", errors.New("exceeded quota"))
	for refusal, want := range map[error]bool{terminating: true, gone: true, quota: false} {
		kube := &fake.Clientset{}
		kube.AddReactor("get", "mutatingwebhookconfigurations", func(k8stesting.Action) (bool, runtime.Object, error) {
			return true, &registrationv1.MutatingWebhookConfiguration{}, nil
		})
		kube.AddReactor("create", "*", func(k8stesting.Action) (bool, runtime.Object, error) { return true, nil, refusal })
		if c, deleted := (Kubectl{}).callWebhook(t.Context(), kube, "shop"); deleted != want {
			t.Errorf("%v: got %+v, and deleted is %t", refusal, c, deleted)
		}
	}
}
