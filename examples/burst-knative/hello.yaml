apiVersion: serving.knative.dev/v1
kind: Service
metadata:
  name: hello
spec:
  template:
    metadata:
      annotations:
        # Scale to zero sooner than by default.
        autoscaling.knative.dev/window: 10s
    spec:
      timeoutSeconds: 60
      containers:
        - image: busybox:1.36
          command: [sh, -c, "trap exit TERM; hostname > /tmp/index.html; httpd -p $PORT -h /tmp; sleep 365d & wait"]
          resources:
            requests: {cpu: 100m, memory: 16Mi}
