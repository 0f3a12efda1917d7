apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-schema
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      securityContext: {{ toJson .Values.podSecurityContext }}
      containers:
        - name: psql
          image: {{ .Values.image }}
          command: [sh, -c, 'until pg_isready; do sleep 1; done; psql -c "$SCHEMA"']
          securityContext: {{ toJson .Values.containerSecurityContext }}
          env:
            - {name: SCHEMA, value: {{ quote .Values.schema }}}
            - {name: PGHOST, value: {{ .Release.Name }}}
            - {name: PGUSER, value: postgres}
            - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: {{ .Release.Name }}, key: superuser}}}
