# For -storage.testdriver; see test/e2e/storage/external in Kubernetes.
StorageClass: {FromExistingClassName: nomad-host-volume}
DriverInfo:
  Name: host-volume.nomad-kubelet.io
  SupportedSizeRange: {Min: 1Gi}
  MaxFileSize: 104857600
  Capabilities:
    persistence: true
    fsGroup: true
    exec: true
    multipods: true
    singleNodeVolume: true
    readWriteOncePod: true
    multiplePVsSameID: true
    controllerExpansion: true
    pvcDataSource: true
    capReadOnlyMany: true
  StressTestOptions: {NumPods: 3, NumRestarts: 2}
# One spec passes by waiting for all of ClaimProvision.
Timeouts: {ClaimProvision: 1m, PodStart: 2m, PodStartSlow: 3m, PodDelete: 2m, PVDelete: 2m, PVDeleteSlow: 2m}
