# The specs of TestParity, by name. The test defines the images, and adds the command and the resources.
plain:
  subdomain: sub
  hostAliases: [{ip: 192.0.2.7, hostnames: [one, two]}]
  containers:
  - name: root
    image: root
    env: [{name: a.b-c, value: "$(HOME) ${x}"}, {name: EMPTY}, {name: FROM_IMAGE, value: pod}]
    volumeMounts: &mounts
    - {name: disk, mountPath: /v/disk}
    - {name: disk, mountPath: /v/part, subPath: part}
    - {name: disk, mountPath: /v/read-only, readOnly: true}
    - {name: memory, mountPath: /v/memory}
    - {name: unlimited, mountPath: /v/memory-unlimited}
    - {name: config, mountPath: /v/config}
    - {name: config, mountPath: /etc/app.conf, subPath: key}
    - {name: secret, mountPath: /v/secret}
    - {name: downward, mountPath: /v/downward}
  - {name: named, image: named, workingDir: /new/dir}
  - {name: image-group, image: pair, tty: true, stdin: true}
  - {name: bare, image: bare}
  - {name: group-only, image: named, securityContext: {runAsGroup: 3000}}
  - {name: user-only, image: pair, securityContext: {runAsUser: 1000, capabilities: {add: [CHOWN], drop: [CHOWN, KILL]}}}
  volumes: &volumes
  - {name: disk, emptyDir: {}}
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
  - {name: unlimited, emptyDir: {medium: Memory}}
  - {name: config, configMap: {name: files}}
  - {name: secret, secret: {secretName: files, defaultMode: 0400}}
  - {name: downward, downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}}
restricted:
  shareProcessNamespace: true
  dnsPolicy: None
  dnsConfig: {nameservers: [192.0.2.53], searches: [example.test], options: [{name: ndots, value: "2"}]}
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 3000
    fsGroup: 2000
    supplementalGroups: [1000, 4000]
    seccompProfile: {type: RuntimeDefault}
    sysctls: [{name: net.ipv4.ip_local_port_range, value: 20000 30000}]
  containers:
  - name: known-user
    image: root
    volumeMounts: *mounts
    securityContext:
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}
  - {name: unknown-user, image: named, securityContext: {runAsUser: 1001, runAsGroup: 0}}
  volumes: *volumes
host-network:
  hostNetwork: true
  hostAliases: [{ip: 192.0.2.7, hostnames: [one, two]}]
  securityContext: {fsGroup: 1000}
  containers:
  - {name: named, image: named, securityContext: {runAsGroup: 3000}}
  - {name: root, image: root, securityContext: {readOnlyRootFilesystem: true, capabilities: {drop: [NET_RAW]}}}
host-defaults:
  hostNetwork: true
  securityContext: {runAsUser: 1001}
  containers:
  - {name: unknown-user, image: root}
