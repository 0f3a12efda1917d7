Node: {HostAccess: {imagePaths: [/var/lib/images]}}
Claims:
  data:
    AccessModes: [ReadWriteOnce]
    Volume: {capacity: {storage: 20Gi}, csi: {driver: host-volume.nomad-kubelet.io, volumeHandle: data}}
    Paths: [/srv/data]
  root:
    AccessModes: [ReadWriteOnce]
    Volume:
      capacity: {storage: 64Gi}
      csi:
        driver: host-volume.nomad-kubelet.io
        volumeHandle: pvc-2
        volumeAttributes: {nomad-kubelet.io/client: 11111111-1111-4111-8111-111111111111}
