# The driver of package storagelab. It can neither expand nor clone.
StorageClass: {FromExistingClassName: shared}
DriverInfo:
  Name: weed.test.nomad-kubelet.io
  SupportedSizeRange: {Min: 1Gi}
  MaxFileSize: 104857600
  Capabilities:
    persistence: true
    fsGroup: true
    exec: true
    multipods: true
    RWX: true
    readWriteOncePod: true
    multiplePVsSameID: true
  StressTestOptions: {NumPods: 3, NumRestarts: 2}
# Each spec that fails waits for all of PVDeleteSlow, because it leaves its pod behind.
Timeouts: {ClaimProvision: 1m, PodStart: 2m, PodStartSlow: 3m, PodDelete: 2m, PVDelete: 45s, PVDeleteSlow: 45s}
