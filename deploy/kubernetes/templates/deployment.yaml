apiVersion: apps/v1
kind: Deployment
metadata:
  name: nomad-kubelet
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  replicas: {{ .Values.replicas }}
  strategy:
    {{- if .Values.hostNetwork }}
    # Two pods cannot share the ports of a node, so an old pod must end first.
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
    {{- else }}
    # If new pods do not become ready, the old ones keep running.
    rollingUpdate: {maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: nomad-kubelet
  template:
    metadata:
      labels:
        app.kubernetes.io/name: nomad-kubelet
      annotations: {{ include "nomad-kubelet.podAnnotations" . }}
    spec:
      serviceAccountName: nomad-kubelet
      {{- include "nomad-kubelet.podSettings" . | nindent 6 }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      affinity:
        {{- include "nomad-kubelet.regularNodes" . | nindent 8 }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: nomad-kubelet
      containers:
        - name: nomad-kubelet
          {{- include "nomad-kubelet.containerSettings" . | nindent 10 }}
          args: [run, --config=/etc/nomad-kubelet/config/config.yaml]
          {{- $podIP := dict "name" "NOMAD_KUBELET_POD_IP" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.podIP")) }}
          env: {{ concat (list $podIP) (default list .Values.env) | toJson }}
          ports:
            - name: metrics
              containerPort: {{ include "nomad-kubelet.healthPort" . }}
            # The kubelet API of the first virtual node. The second node has the next port.
            - name: kubelet
              containerPort: {{ include "nomad-kubelet.kubeletPort" . }}
            - name: webhook
              containerPort: {{ include "nomad-kubelet.webhookAddress" . | splitList ":" | last }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - name: config
              mountPath: /etc/nomad-kubelet/config
              readOnly: true
            - name: nomad
              mountPath: /etc/nomad-kubelet/nomad
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: nomad-kubelet
        - name: nomad
          secret:
            secretName: nomad-kubelet-nomad
            # The pod may have no fsGroup. It has only this one container.
            defaultMode: 0444
---
apiVersion: v1
kind: Service
metadata:
  name: nomad-kubelet-webhook
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  selector:
    app.kubernetes.io/name: nomad-kubelet
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
