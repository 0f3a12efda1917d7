# A Job for code that you do not trust. It has its own kernel, no token and no network (docs/pods/untrusted-code.md).
apiVersion: batch/v1
kind: Job
metadata:
  name: untrusted
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 300
  template:
    metadata:
      annotations:
        nomad-kubelet.io/sandbox-network: none
    spec:
      # The class also sends the pod to a virtual node.
      runtimeClassName: nomad-sandbox
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      containers:
        - name: code
          image: busybox:1.36
          command: ["sh", "-c"]
          args:
            - |
              echo "kernel: $(dmesg | head -n 1)"
              echo "token: $(ls /var/run/secrets/kubernetes.io/serviceaccount/token 2>/dev/null || echo none)"
              echo "network devices:" $(awk -F : 'NR > 2 { print $1 }' /proc/net/dev)
          resources:
            limits: {cpu: 500m, memory: 64Mi, ephemeral-storage: 100Mi}
          securityContext:
            runAsUser: 65534
            runAsGroup: 65534
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
