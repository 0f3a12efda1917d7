# An ordinary Deployment. It has no setting for Nomad. See docs/scale/bursting.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
        - name: web
          image: busybox:1.36
          command: [sh, -c, "trap exit TERM; hostname > /tmp/index.html; httpd -p 8080 -h /tmp; sleep 365d & wait"]
          readinessProbe:
            httpGet: {port: 8080}
            periodSeconds: 2
          lifecycle:
            # Keep serving until Services no longer send requests to the pod.
            preStop:
              sleep: {seconds: 3}
          resources:
            requests: {cpu: 450m, memory: 16Mi}
