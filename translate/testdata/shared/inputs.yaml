Node:
  HostAccess: {nfsServers: [nas.example.com], nfsPaths: ["nas.example.com:/exports/team"], csiDrivers: [fs.example.com]}
Claims:
  results:
    AccessModes: [ReadWriteMany]
    Driver: {attachRequired: false}
    Volume: {csi: {driver: fs.example.com, volumeHandle: pvc-1}}
