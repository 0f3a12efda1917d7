apiVersion: v1
kind: Secret
metadata:
  name: debian-vm
stringData:
  user-data: |
    #cloud-config
    hostname: debian-vm
    write_files:
      - path: /etc/motd
        content: |
          A pod that is a Debian.
    runcmd:
      - [sh, -c, "echo seeded >/run/seeded"]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: debian-vm
data:
  greeting: hello
---
apiVersion: v1
kind: Pod
metadata:
  name: debian-vm
  annotations:
    # The volume with the user data of cloud-init. The Nomad job does not contain it.
    nomad-kubelet.io/vm-user-data-from: cloud-init
    # The pod is ready when cloud-init has finished.
    nomad-kubelet.io/vm-ready: cloud-init
    # Your public SSH key, for the default user of the image (debian).
    nomad-kubelet.io/vm-ssh-keys: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGQf3nLZc2Rp5m9pYwUq0wZb0k9m8oJpS0Q7m1t2x3y4
spec:
  runtimeClassName: nomad-vm
  nodeSelector:
    type: virtual-kubelet
  tolerations:
    - key: nomad-kubelet.io/provider
      value: nomad
      effect: NoSchedule
  containers:
    - name: vm
      # For production, use the URL of a dated image, and set its checksum with the annotation
      # nomad-kubelet.io/image-checksum.
      image: https://cloud.debian.org/images/cloud/bookworm/latest/debian-12-genericcloud-amd64.qcow2
      stdin: true
      tty: true
      ports:
        - name: ssh
          containerPort: 22
      volumeMounts:
        - name: config
          mountPath: /etc/greeting
        - name: data
          mountPath: /data
      resources:
        requests:
          cpu: "1"
          memory: 512Mi
        limits:
          # The size of the root disk.
          ephemeral-storage: 4Gi
  volumes:
    - name: cloud-init
      secret:
        secretName: debian-vm
    - name: config
      configMap:
        name: debian-vm
    - name: data
      emptyDir:
        sizeLimit: 1Gi
  terminationGracePeriodSeconds: 60
