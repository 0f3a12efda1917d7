Node:
  Runtimes: {nomad-sandbox: {driver: docker, sandbox: true}}
  HostAccess: {hostPaths: [/srv], privileged: true, hostNetwork: true, hostPorts: true, unconfined: true}
