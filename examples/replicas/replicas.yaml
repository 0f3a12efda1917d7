apiVersion: v1
kind: Service
metadata:
  name: replicas
spec:
  selector:
    app: replicas
  ports:
    - name: http
      port: 80
      targetPort: 8080
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: replicas
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: replicas
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: replicas
spec:
  replicas: 3
  selector:
    matchLabels:
      app: replicas
  # With only three clients, a fourth pod has no place during a rollout.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      labels:
        app: replicas
    spec:
      nodeSelector:
        type: virtual-kubelet
      tolerations:
        - {key: nomad-kubelet.io/provider, value: nomad, effect: NoSchedule}
      # No two replicas on one client.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: replicas
      containers:
        - name: web
          image: busybox:1.36
          command: [sh, -c, 'echo "Hello from $NODE" >/tmp/index.html; exec httpd -f -p 8080 -h /tmp']
          env:
            - name: NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m, memory: 32Mi}
      terminationGracePeriodSeconds: 2
