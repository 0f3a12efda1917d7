# A Sandbox in gVisor. A suspend keeps only its volume.
apiVersion: agents.x-k8s.io/v1beta1
kind: Sandbox
metadata: {name: box, namespace: agents}
spec:
  # Other pods reach it as box.agents.svc.cluster.local.
  service: true
  podTemplate:
    spec:
      runtimeClassName: gvisor
      automountServiceAccountToken: false
      containers:
        - name: tools
          image: busybox:1.36
          command: [sh, -c, "trap exit TERM; httpd -f -p 8080 -h /workspace & wait"]
          ports: [{containerPort: 8080}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          resources:
            requests: {cpu: 50m}
            limits: {memory: 64Mi, ephemeral-storage: 100Mi}
          volumeMounts: [{name: workspace, mountPath: /workspace}]
  volumeClaimTemplates:
    - metadata: {name: workspace}
      spec:
        storageClassName: nomad-host-volume
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Mi}}
