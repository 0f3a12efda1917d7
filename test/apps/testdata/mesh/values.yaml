image: dev.local/mesh:1
proxyUser: 1337

# As in other meshes, the probes go to the proxy.
apps:
  web:
    replicas: 2
    port: 8080
    peer: cache
    command: [nginx, -e, stderr, -c, /config/web.conf]
    probe: {httpGet: {port: 15006}}
  cache:
    replicas: 1
    port: 6379
    peer: web
    command: [redis-server, --bind, 127.0.0.1, --dir, /tmp]
    probe: {exec: {command: [redis-cli, -p, "15006", ping]}}

securityContext:
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
  seLinuxOptions: {}
