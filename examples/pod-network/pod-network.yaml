# A pod on a Kubernetes node and a pod on Nomad. Each has a Service, and calls the other by the
# name of its Service. This requires the pod network (docs/network/setup.md).
apiVersion: v1
kind: ConfigMap
metadata:
  name: pod-network
data:
  # Serves a page on port 8080 with the address of the caller.
  serve: |
    mkdir -p /tmp/www/cgi-bin
    cat >/tmp/www/cgi-bin/who <<END
    #!/bin/sh
    echo
    echo "this is $HOSTNAME at $POD_IP, called by \$REMOTE_ADDR"
    END
    chmod +x /tmp/www/cgi-bin/who
    exec httpd -f -p 0.0.0.0:8080 -h /tmp/www
  # Calls a Service by its name.
  call: |
    name=$1.$POD_NAMESPACE.svc.cluster.local
    ip=$(nslookup -type=a $name 2>/dev/null | awk '/^Address/ { ip = $NF } END { print ip }')
    printf 'GET /cgi-bin/who HTTP/1.0\r\n\r\n' | nc -w 5 $ip 80 | tail -n 1
---
apiVersion: v1
kind: Service
metadata:
  name: in-cluster
spec:
  selector: {app: in-cluster}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata:
  name: on-nomad
spec:
  selector: {app: on-nomad}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: in-cluster
spec:
  selector:
    matchLabels: {app: in-cluster}
  template:
    metadata:
      labels: {app: in-cluster}
    spec:
      # Virtual nodes have a taint, so this pod runs on another node.
      containers:
        - name: web
          image: busybox:1.36
          command: ["sh", "/scripts/serve"]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          readinessProbe:
            httpGet: {path: /cgi-bin/who, port: 8080}
            periodSeconds: 1
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
      volumes:
        - {name: scripts, configMap: {name: pod-network}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: on-nomad
spec:
  selector:
    matchLabels: {app: on-nomad}
  template:
    metadata:
      labels: {app: on-nomad}
    spec:
      nodeSelector: {type: virtual-kubelet}
      tolerations: [{key: nomad-kubelet.io/provider, value: nomad, effect: NoSchedule}]
      containers:
        - name: web
          image: busybox:1.36
          command: ["sh", "/scripts/serve"]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          readinessProbe:
            httpGet: {path: /cgi-bin/who, port: 8080}
            periodSeconds: 1
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
      volumes:
        - {name: scripts, configMap: {name: pod-network}}
