Node: {HostAccess: {imagePaths: [/var/lib/images]}}
Claims:
  data:
    AccessModes: [ReadWriteOnce]
    Volume:
      capacity: {storage: 1Gi}
      csi:
        driver: host-volume.nomad-kubelet.io
        volumeHandle: pvc-1
        volumeAttributes:
          nomad-kubelet.io/client: 11111111-1111-4111-8111-111111111111
          nomad-kubelet.io/enforce-size: "true"
