{{- if .Values.approveCertificates }}
{{- if not (dig "kubelet" "serverTLSBootstrap" false .Values.config) }}
  {{- fail "approveCertificates requires config.kubelet.serverTLSBootstrap: true" }}
{{- end }}
{{- $suffix := include "nomad-kubelet.suffix" . }}
{{- $name := print "nomad-kubelet-approver" $suffix }}
{{- $labels := dict "app.kubernetes.io/name" $name }}
{{- $global := dict "name" $name "labels" $labels }}
{{- $meta := merge (dict "namespace" .Release.Namespace) $global }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) }}
{{- $users := list }}
{{- range .Values.config.virtualNodes | default (list (dict "name" (print "nomad" $suffix))) }}
  {{- $users = append $users (print "system:node:" .name) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $meta }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ toJson $global }}
rules:
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [list, watch]}
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests/approval], verbs: [update]}
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [{{ include "nomad-kubelet.signer" . | quote }}]
    verbs: [approve]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ toJson $global }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: {{ toJson $subjects }}
---
# A certificate may have only the addresses of nomad-kubelet's pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $meta }}
rules: [{apiGroups: [""], resources: [pods], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $meta }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: {{ toJson $subjects }}
---
# RBAC would let the approver approve the requests of all nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{ toJson $global }}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [certificates.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [certificatesigningrequests/approval]
  matchConditions:
    - name: approver
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}"
  validations:
    - message: nomad-kubelet may approve only the requests of its virtual nodes
      expression: oldObject.spec.username in {{ toJson $users }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{ toJson $global }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
---
apiVersion: apps/v1
kind: Deployment
metadata: {{ toJson $meta }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
      annotations: {{ include "nomad-kubelet.podAnnotations" . }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "nomad-kubelet.podSettings" . | nindent 6 }}
      affinity:
        {{- include "nomad-kubelet.regularNodes" . | nindent 8 }}
      containers:
        - name: approver
          {{- include "nomad-kubelet.containerSettings" . | nindent 10 }}
          args: [approve-certificates, --config=/etc/nomad-kubelet/config/config.yaml]
          resources:
            requests: {cpu: 5m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/nomad-kubelet/config, readOnly: true}
      volumes:
        - {name: config, configMap: {name: nomad-kubelet}}
{{- end }}
