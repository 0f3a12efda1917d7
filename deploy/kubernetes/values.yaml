# The configuration of nomad-kubelet (docs/configuration.md). `nomad-kubelet nomad-setup` writes a first version.
# The files of the Secret nomad-kubelet-nomad are in /etc/nomad-kubelet/nomad.
config:
  nomad: {}

# Set consulAddress to install the pod network (docs/networking.md).
podNetwork:
  consulAddress: ""

# Objects for the Prometheus Operator and Grafana (docs/monitoring.md).
monitoring:
  enabled: false
  # The labels by which your Prometheus selects its objects.
  labels: {}

# Environment variables of nomad-kubelet, for example for traces.
env: []

image:
  repository: nomad-kubelet
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Only one replica is active.
replicas: 2
priorityClassName: system-cluster-critical
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}
nodeSelector: {}
tolerations: []
