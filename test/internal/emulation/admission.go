package emulation

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"

	admissionv1 "k8s.io/api/admission/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const priorityQuota = `
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes:
            - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}`

const baseline = `
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: baseline, enforce-version: latest}
      exemptions: {namespaces: [kube-system]}`

func (p *Platform) admissionFlags() []string {
	text := "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:"
	if p.PriorityQuota {
		text += priorityQuota
	}
	if p.Baseline {
		text += baseline
	}
	return []string{"--admission-control-config-file=" + p.file("admission.yaml", text)}
}

// webhook starts a server that lets `answer` change each review. It returns its URL and its CA in base64.
func webhook[Review any](p *Platform, answer func(*Review)) (url, ca string) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review Review
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		answer(&review)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(review)
	}))
	p.t.Cleanup(server.Close)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return server.URL, base64.StdEncoding.EncodeToString(certificate)
}

// authorizationFlags add a stand-in for the policy no-system-impersonation of GKE Autopilot.
func (p *Platform) authorizationFlags() []string {
	if !p.NoImpersonation {
		return nil
	}
	url, ca := webhook(p, func(r *authorizationv1.SubjectAccessReview) {
		if a := r.Spec.ResourceAttributes; a != nil && a.Verb == "impersonate" {
			r.Status.Denied, r.Status.Reason = true, "no-system-impersonation"
		}
	})
	return []string{"--authorization-mode=Webhook", "--authorization-webhook-version=v1",
		"--authorization-webhook-config-file=" + p.file("authorization.yaml", fmt.Sprintf(`
apiVersion: v1
kind: Config
clusters: [{name: a, cluster: {server: %q, certificate-authority-data: %s}}]
contexts: [{name: a, context: {cluster: a}}]
current-context: a
`, url, ca))}
}

// assignedUser is the only user in the range of each namespace.
const assignedUser = 1000650000

// startUserRanges stands in for the security context constraints of OpenShift.
func (p *Platform) startUserRanges() {
	if !p.UserRanges {
		return
	}
	url, ca := webhook(p, func(r *admissionv1.AdmissionReview) {
		r.Response = p.constrain(r.Request)
		r.Response.UID = r.Request.UID
	})
	p.kubectl(fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: securitycontextconstraints.security.openshift.io}
spec:
  group: security.openshift.io
  scope: Cluster
  names: {kind: SecurityContextConstraints, plural: securitycontextconstraints, singular: securitycontextconstraint}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: constraints}
webhooks:
  - name: constraints.example.com
    clientConfig: {url: %q, caBundle: %s}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
    admissionReviewVersions: [v1]
    sideEffects: None
`, url, ca), "create", "-f", "-")
}

// constrain admits each pod whose service account may use the constraint privileged. Others get restricted-v2.
func (p *Platform) constrain(r *admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
	var pod corev1.Pod
	_ = json.Unmarshal(r.Object.Raw, &pod) // the API server has encoded it
	review, err := p.kube.AuthorizationV1().SubjectAccessReviews().Create(p.t.Context(),
		&authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
			User: "system:serviceaccount:" + r.Namespace + ":" + pod.Spec.ServiceAccountName,
			ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: r.Namespace, Verb: "use",
				Group: "security.openshift.io", Resource: "securitycontextconstraints", Name: "privileged"},
		}}, metav1.CreateOptions{})
	if err == nil && review.Status.Allowed {
		return &admissionv1.AdmissionResponse{Allowed: true}
	}
	if c := pod.Spec.SecurityContext; pod.Spec.HostNetwork || c.RunAsUser != nil || c.FSGroup != nil {
		return &admissionv1.AdmissionResponse{
			Result: &metav1.Status{Message: "unable to validate against any security context constraint"},
		}
	}
	const patch = `[{"op": "add", "path": "/spec/securityContext/runAsUser", "value": %d},
		{"op": "add", "path": "/spec/securityContext/fsGroup", "value": %[1]d}]`
	return &admissionv1.AdmissionResponse{
		Allowed: true, PatchType: new(admissionv1.PatchTypeJSONPatch), Patch: fmt.Appendf(nil, patch, assignedUser),
	}
}
