apiVersion: batch/v1
kind: Job
metadata:
  generateName: task-
  namespace: batch
  labels: {kueue.x-k8s.io/queue-name: hybrid}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: task
          image: busybox:1.36
          command: [sleep, "15"]
          resources:
            requests: {cpu: 500m, memory: 16Mi}
