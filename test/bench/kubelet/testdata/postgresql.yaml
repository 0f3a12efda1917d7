apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NODE}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
apiVersion: v1
kind: Pod
metadata: {name: NODE}
spec:
  nodeSelector: {kubernetes.io/hostname: NODE}
  tolerations: [{operator: Exists}]
  securityContext:
    fsGroup: 1001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: postgresql
      image: dev.local/patroni:1
      # Autovacuum would run during the other pod's turn. pgbench vacuums before each round.
      command: [sh, -c, "initdb && exec postgres -k /tmp -c autovacuum=off -c jit=off"]
      env:
        - {name: PGDATA, value: /data/postgresql}
        - {name: PGHOST, value: /tmp}
        - {name: PGDATABASE, value: postgres}
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {memory: 1Gi}
      startupProbe: {exec: {command: [pg_isready]}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 120}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: NODE}}]
