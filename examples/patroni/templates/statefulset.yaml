apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-members
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "patroni.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "patroni.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "patroni.labels" . | nindent 20 }}
      containers:
        - name: patroni
          image: {{ .Values.image }}
          command: [patroni, /etc/patroni/patroni.yaml]
          securityContext: {{ toJson .Values.containerSecurityContext }}
          resources: {{ toJson .Values.resources }}
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(POD_IP):5432"}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(POD_IP):8008"}
            - {name: PATRONICTL_CONFIG_FILE, value: /etc/patroni/patroni.yaml}
            - {name: PGUSER, value: postgres}
            {{- range $key, $user := dict "superuser" "postgres" "replication" "replication" "restapi" "patroni" }}
            - {name: PATRONI_{{ upper $key }}_USERNAME, value: {{ $user }}}
            - name: PATRONI_{{ upper $key }}_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ $.Release.Name }}, key: {{ $key }}}}
            {{- end }}
          ports:
            - {name: postgresql, containerPort: 5432}
            - {name: patroni, containerPort: 8008}
          readinessProbe:
            httpGet: {path: /readiness, port: patroni}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /liveness, port: patroni}
            timeoutSeconds: 5
            failureThreshold: 12
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: files, mountPath: /etc/patroni}
            - {name: scratch, mountPath: /tmp, subPath: tmp}
            - {name: scratch, mountPath: /var/run/postgresql, subPath: sockets}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: files, configMap: {name: {{ .Release.Name }}-files}}
        - {name: scratch, emptyDir: {}}
        - {name: shm, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "patroni.labels" . | nindent 6 }}
