image: dev.local/patroni:1
replicas: 3

# Settings of PostgreSQL. A change restarts the pods, one at a time.
parameters:
  shared_buffers: 32MB
  work_mem: 4MB
  jit: "off" # the image has no LLVM

# A hook runs this after each installation and upgrade.
schema: CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid())

persistence:
  size: 1Gi
  storageClass: "" # the cluster's default

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 512Mi}

podSecurityContext:
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch # PostgreSQL refuses a data directory that its group can write to
  supplementalGroups: []
  sysctls: []

containerSecurityContext:
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  privileged: false
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
  seLinuxOptions: {}
