apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-files
data:
  patroni.yaml: |
    scope: {{ .Release.Name }}
    kubernetes:
      namespace: {{ .Release.Namespace }}
      labels: {app.kubernetes.io/name: patroni}
      scope_label: app.kubernetes.io/instance
      leader_label_value: master # the only value that Patroni 3.0 knows
    restapi:
      listen: 0.0.0.0:8008
    bootstrap:
      initdb: [data-checksums, {encoding: UTF8}]
      dcs:
        ttl: 20
        loop_wait: 2
        retry_timeout: 9
        # A commit waits until a second member has it, even if there is none at the moment.
        synchronous_mode: true
        synchronous_mode_strict: true
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgresql
      use_pg_rewind: true
      use_unix_socket: true
      basebackup: {checkpoint: fast}
      pg_hba:
        - local all all trust
        - host all all all scram-sha-256
        - host replication replication all scram-sha-256
      parameters:
        unix_socket_directories: /var/run/postgresql
        {{- toYaml .Values.parameters | nindent 8 }}
