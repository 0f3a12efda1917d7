# A sandbox has no access to the client, whether or not hostAccess allows it, and runs one container at a time.
apiVersion: v1
kind: Pod
metadata:
  name: p
  namespace: default
  uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd
  annotations: {nomad-kubelet.io/sandbox-network: "off"}
spec:
  runtimeClassName: nomad-sandbox
  hostNetwork: true
  hostPID: true
  hostIPC: true
  shareProcessNamespace: true
  securityContext:
    sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]
  volumes: [{name: allowed, hostPath: {path: /srv}}, {name: other, hostPath: {path: /etc}}]
  initContainers: [{name: sidecar, image: "busybox:1.36", restartPolicy: Always}]
  containers:
    - name: a
      image: busybox:1.36
      ports: [{containerPort: 80, hostPort: 80}]
      volumeMounts: [{name: allowed, mountPath: /srv, mountPropagation: HostToContainer}]
      securityContext:
        privileged: true
        seccompProfile: {type: Localhost, localhostProfile: own.json}
        appArmorProfile: {type: Localhost, localhostProfile: own}
        seLinuxOptions: {type: spc_t}
    - name: b
      image: busybox:1.36
      resources: {limits: {nvidia.com/gpu: 1}}
