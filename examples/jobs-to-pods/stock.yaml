apiVersion: apps/v1
kind: Deployment
metadata:
  name: stock
spec:
  selector:
    matchLabels: {app: stock}
  template:
    metadata:
      labels: {app: stock}
    spec:
      containers:
        - name: stock
          image: busybox:1.36
          command:
            - sh
            - -c
            - |
              echo stock is a pod >/tmp/index.html
              trap exit TERM
              httpd -f -p 8080 -h /tmp & wait
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            requests: {cpu: 50m, memory: 32Mi}
