# Keeps one Sandbox running, so that a claim need not wait for a start. The namespace gives it gVisor.
apiVersion: extensions.agents.x-k8s.io/v1beta1
kind: SandboxTemplate
metadata: {name: shell, namespace: agents}
spec:
  podTemplate:
    metadata:
      annotations:
        # In a claim, this would come too late, because the pod already runs.
        nomad-kubelet.io/sandbox-network: none
    spec:
      containers:
        - name: shell
          image: busybox:1.36
          command: [sh, -c, "trap exit TERM; while :; do sleep 3600 & wait; done"]
          resources:
            requests: {cpu: 10m}
            limits: {memory: 64Mi, ephemeral-storage: 100Mi}
---
apiVersion: extensions.agents.x-k8s.io/v1beta1
kind: SandboxWarmPool
metadata: {name: warm, namespace: agents}
spec:
  replicas: 1
  sandboxTemplateRef: {name: shell}
