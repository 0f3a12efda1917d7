apiVersion: apps/v1
kind: Deployment
metadata:
  name: front
spec:
  selector:
    matchLabels: {app: front}
  template:
    metadata:
      labels: {app: front}
    spec:
      containers:
        - name: front
          image: busybox:1.36
          command:
            - sh
            - -c
            - |
              mkdir /tmp/cgi-bin
              cat >/tmp/cgi-bin/index.cgi <<'END'
              #!/bin/sh
              echo
              echo "front is a pod, $(wget -qO- http://stock.shop 2>&1)"
              END
              chmod +x /tmp/cgi-bin/index.cgi
              trap exit TERM
              httpd -f -p 8080 -h /tmp & wait
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            requests: {cpu: 50m, memory: 32Mi}
