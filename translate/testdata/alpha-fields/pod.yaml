apiVersion: v1
kind: Pod
metadata: {name: alpha, namespace: default, uid: 11111111-1111-4111-8111-111111111111}
spec:
  containers:
  - name: c
    image: busybox
    livenessProbe: {httpGet: {port: 80, protocol: HTTP2}}
    readinessProbe: {grpc: {port: 80, mode: TLS}}
    startupProbe: {httpGet: {port: 80, protocol: HTTP1}}
    volumeMounts: [{name: tmp, mountPath: /tmp, bindMountOptions: [noexec]}]
  volumes:
  - {name: tmp, emptyDir: {mode: 0700}}
  - {name: token, projected: {sources: [{serviceAccountToken: {path: token, user: 1}}]}}
