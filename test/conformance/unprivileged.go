package main

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"

	admissionv1 "k8s.io/api/admission/v1"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// dropPrivileges makes the containers of new pods unprivileged. The storage specs ask for privileges only to get past
// SELinux, and a machine that withholds a capability cannot grant them.
func dropPrivileges(ctx context.Context, c *devcluster.Cluster) (stop func(), _ error) {
	kube, err := clientOf(c)
	if err != nil {
		return nil, err
	}
	server := httptest.NewTLSServer(http.HandlerFunc(serveUnprivileged))
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	_, err = kube.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(ctx,
		&registrationv1.MutatingWebhookConfiguration{
			ObjectMeta: metav1.ObjectMeta{Name: "drop-privileges"},
			Webhooks: []registrationv1.MutatingWebhook{{
				Name: "drop-privileges.test.nomad-kubelet.io", AdmissionReviewVersions: []string{"v1"},
				ClientConfig: registrationv1.WebhookClientConfig{URL: &server.URL, CABundle: ca},
				SideEffects:  new(registrationv1.SideEffectClassNone),
				Rules: []registrationv1.RuleWithOperations{{
					Operations: []registrationv1.OperationType{registrationv1.Create},
					Rule:       registrationv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
				}},
			}},
		}, metav1.CreateOptions{})
	if err != nil {
		server.Close()
		return nil, err
	}
	return server.Close, nil
}

func serveUnprivileged(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	var pod corev1.Pod
	if json.NewDecoder(r.Body).Decode(&review) != nil || review.Request == nil ||
		json.Unmarshal(review.Request.Object.Raw, &pod) != nil {
		http.Error(w, "want the AdmissionReview of a pod", http.StatusBadRequest)
		return
	}
	steps := []map[string]string{}
	lists := map[string][]corev1.Container{"initContainers": pod.Spec.InitContainers, "containers": pod.Spec.Containers}
	for field, containers := range lists {
		for i, c := range containers {
			if c.SecurityContext != nil && c.SecurityContext.Privileged != nil {
				path := fmt.Sprintf("/spec/%s/%d/securityContext/privileged", field, i)
				steps = append(steps, map[string]string{"op": "remove", "path": path})
			}
		}
	}
	patch, _ := json.Marshal(steps) // strings always marshal
	review.Response = &admissionv1.AdmissionResponse{
		UID: review.Request.UID, Allowed: true, PatchType: new(admissionv1.PatchTypeJSONPatch), Patch: patch,
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(review) // the API server reports a missing answer
}
