# Inserts 20 rows a second, and logs the ID of each one after its commit.
apiVersion: v1
kind: Pod
metadata:
  generateName: writer-
  labels: {app: writer}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: psql
      image: dev.local/patroni:1
      command:
        - timeout
        - 30m
        - sh
        - -c
        - |
          while :; do
            echo "INSERT INTO orders DEFAULT VALUES RETURNING 'committed', id \watch 0.05" |
              psql -qAt "host=db user=postgres connect_timeout=5 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=2"
            sleep 1
          done
      env:
        - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: superuser}}}
      securityContext:
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
