Node:
  Runtimes: {nomad-sandbox: {driver: docker}}
  HostAccess: {hostPaths: [/srv], privileged: true, hostNetwork: true, hostPorts: true, unconfined: true}
