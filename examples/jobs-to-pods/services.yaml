# Each Service leads to the instances of its Nomad job, and to its pods once there are some.
apiVersion: v1
kind: Service
metadata:
  name: stock
  annotations: {nomad-kubelet.io/nomad-import: stock}
spec:
  selector: {app: stock}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata:
  name: front
  annotations: {nomad-kubelet.io/nomad-import: front}
spec:
  selector: {app: front}
  ports: [{port: 80, targetPort: 8080}]
