apiVersion: apps/v1
kind: Deployment
metadata:
  name: nomad-kubelet
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  replicas: {{ .Values.replicas }}
  # If new pods do not become ready, the old ones keep running.
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: nomad-kubelet
  template:
    metadata:
      labels:
        app.kubernetes.io/name: nomad-kubelet
      annotations:
        # A change of the configuration replaces the pods.
        checksum/config: {{ include (print .Template.BasePath "/config.yaml") . | sha256sum | quote }}
    spec:
      serviceAccountName: nomad-kubelet
      priorityClassName: {{ quote .Values.priorityClassName }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        # nomad-kubelet cannot run on its own virtual nodes.
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: type
                    operator: NotIn
                    values: [virtual-kubelet]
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
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run, --config=/etc/nomad-kubelet/config/config.yaml]
          env: {{ toJson .Values.env }}
          ports:
            - name: metrics
              containerPort: 10248
            # The kubelet API of the first virtual node. The second node has the next port.
            - name: kubelet
              containerPort: {{ dig "kubelet" "port" 10250 .Values.config }}
          readinessProbe:
            httpGet: {path: /readyz, port: 10248}
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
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
            defaultMode: 0440
