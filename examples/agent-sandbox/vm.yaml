# A Sandbox in a virtual machine. A suspend keeps its disk, its memory and its processes.
apiVersion: agents.x-k8s.io/v1beta1
kind: Sandbox
metadata: {name: vm, namespace: agents}
spec:
  podTemplate:
    metadata:
      annotations:
        nomad-kubelet.io/vm-root-volume: root
        nomad-kubelet.io/vm-on-stop: suspend
        nomad-kubelet.io/vm-ready: agent
    spec:
      runtimeClassName: nomad-vm
      automountServiceAccountToken: false
      # The time for saving the memory.
      terminationGracePeriodSeconds: 60
      containers:
        - name: vm
          # A disk image, not the image of a container.
          image: /var/lib/nomad-kubelet/images/demo.img
          resources:
            requests: {cpu: 500m, memory: 192Mi}
            limits: {memory: 192Mi}
  volumeClaimTemplates:
    - metadata: {name: root}
      spec:
        storageClassName: nomad-host-volume
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
