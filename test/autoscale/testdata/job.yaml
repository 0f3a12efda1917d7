# Each pod needs its own client, and ends when the test tells it to.
apiVersion: batch/v1
kind: Job
metadata: {name: work}
spec:
  parallelism: 2
  completions: 2
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: c
          image: busybox:1.36
          command: [sh, -c, "until [ -e /tmp/end ]; do sleep 1; done; sleep 1"]
          resources: {requests: {memory: 1000Mi}}
