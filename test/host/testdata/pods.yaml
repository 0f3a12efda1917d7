# The test replaces ROUND with the name of a subtest. Each start of a container adds a line to the diary on the client,
# with the container's address.
apiVersion: v1
kind: ConfigMap
metadata: {name: web-ROUND, labels: {part: web}}
data: {greeting: hello}
---
apiVersion: v1
kind: Secret
metadata: {name: web-ROUND, labels: {part: web}}
stringData: {password: swordfish}
---
# It has no readiness probe, which would hide a missing network.
apiVersion: v1
kind: Pod
metadata: {name: web-ROUND, labels: {part: web, app: web-ROUND}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command:
        - sh
        - -c
        - |
          echo web-ROUND $(ip -4 -o address show scope global) >>/diary/starts
          echo "$GREETING $PASSWORD" | tee /www/env
          exec httpd -f -p 8080 -h /www
      resources: {requests: {cpu: 20m, memory: 40Mi}, limits: {cpu: 900m, memory: 64Mi}}
      env:
        - {name: GREETING, valueFrom: {configMapKeyRef: {name: web-ROUND, key: greeting}}}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: web-ROUND, key: password}}}
      volumeMounts:
        - {name: diary, mountPath: /diary}
        - {name: config, mountPath: /www/config}
        - {name: secret, mountPath: /www/secret}
  volumes:
    - {name: diary, hostPath: {path: /var/diary}}
    - {name: config, configMap: {name: web-ROUND}}
    - {name: secret, secret: {secretName: web-ROUND}}
---
# It never finishes its work, but exits with 0 on SIGTERM.
apiVersion: batch/v1
kind: Job
metadata: {name: work-ROUND, labels: {part: work}}
spec:
  backoffLimit: 0
  template:
    metadata: {labels: {app: work-ROUND}}
    spec:
      restartPolicy: Never
      containers:
        - name: c
          image: busybox:1.36
          command:
            - sh
            - -c
            - |
              trap 'exit 0' TERM
              echo work-ROUND $(ip -4 -o address show scope global) >>/diary/starts
              sleep 1d & wait
          volumeMounts: [{name: diary, mountPath: /diary}]
      volumes: [{name: diary, hostPath: {path: /var/diary}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: done-ROUND, labels: {part: done}}
spec:
  template:
    metadata: {labels: {app: done-ROUND}}
    spec:
      restartPolicy: OnFailure
      initContainers:
        - {name: first, image: "busybox:1.36", command: ["true"]}
      containers:
        - name: c
          image: busybox:1.36
          command: [sh, -c, "echo done-ROUND $(ip -4 -o address show scope global) >>/diary/starts; echo finished"]
          volumeMounts: [{name: diary, mountPath: /diary}]
      volumes: [{name: diary, hostPath: {path: /var/diary}}]
---
# Only a child exceeds the limit.
apiVersion: v1
kind: Pod
metadata: {name: oom-ROUND, labels: {app: oom-ROUND, part: memory}}
spec:
  restartPolicy: Never
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, "dd if=/dev/zero of=/dev/null bs=200M count=1; sleep 1d"]
      resources: {limits: {memory: 40Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: tiny-ROUND, labels: {app: tiny-ROUND, part: memory}}
spec:
  restartPolicy: Never
  containers:
    - name: c
      image: busybox:1.36
      command: [grep, -qx, "10485760", /sys/fs/cgroup/memory.max]
      resources: {limits: {memory: 10Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: shared-ROUND, labels: {app: shared-ROUND, part: shared}}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  resources: {limits: {cpu: 955m, memory: 100Mi}, requests: {cpu: 100m}}
  containers:
    - {name: a, image: "busybox:1.36", command: [sleep, 1d]}
    - {name: b, image: "busybox:1.36", command: [sleep, 1d]}
---
apiVersion: v1
kind: Pod
metadata: {name: users-ROUND, labels: {app: users-ROUND, part: users}}
spec:
  hostUsers: false
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, "echo started | tee /layer /memory/file /diary/users && exec sleep 1d"]
      resources: {limits: {memory: 64Mi}}
      securityContext: {procMount: Unmasked}
      volumeMounts:
        - {name: diary, mountPath: /diary}
        - {name: memory, mountPath: /memory}
        - {name: secret, mountPath: /secret}
  volumes:
    - {name: diary, hostPath: {path: /var/diary}}
    - {name: memory, emptyDir: {medium: Memory}}
    - {name: secret, secret: {secretName: web-ROUND, defaultMode: 0400}}
