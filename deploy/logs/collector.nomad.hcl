# The OpenTelemetry Collector on each Nomad client that runs pods. It sends their logs to an OTLP
# endpoint (docs/operate/logs.md). The Variable nomad/jobs/log-collector has its Kubernetes credentials.

# The URL of an OTLP/HTTP receiver, such as http://logs.example.com:4318.
variable "endpoint" {
  type = string
}

# The URL at which the clients reach the API server.
variable "api_server" {
  type = string
}

# If set, the collector watches only the pods of this virtual node. This saves memory in large clusters.
# Do not set it with nodePerClient, which install turns on: no pod is then on a Node of this name.
variable "virtual_node" {
  type    = string
  default = ""
}

variable "image" {
  type    = string
  default = "otel/opentelemetry-collector-contrib:0.165.0"
}

# The data-root of the Docker engine.
variable "docker_root" {
  type    = string
  default = "/var/lib/docker"
}

# Where the collector records how far it has read each file.
variable "state_dir" {
  type    = string
  default = "/var/lib/log-collector"
}

job "log-collector" {
  namespace = "nomad-kubelet-logs"
  type      = "system"
  node_pool = "all"

  constraint {
    attribute = "${attr.driver.docker.runtimes}"
    operator  = "set_contains"
    value     = "nomad-kubelet"
  }

  # Update all clients at once. From Nomad 1.11 on, one unhealthy client would stop the update.
  update {
    max_parallel = 0
  }

  group "collector" {
    restart {
      attempts = 10
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    task "collector" {
      driver = "docker"
      user   = "0" # only root can read the logs

      config {
        image        = var.image
        args         = ["--config=/local/config.yaml"]
        network_mode = "host"
        cap_drop     = ["all"]

        # The links in /var/log/pods point into the other two directories.
        volumes = [
          "/var/log/pods:/var/log/pods:ro",
          "${var.docker_root}/nomad-kubelet-logs:${var.docker_root}/nomad-kubelet-logs:ro",
          "${var.docker_root}/containers:${var.docker_root}/containers:ro",
          "${var.state_dir}:/state",
        ]
      }

      env {
        KUBECONFIG = "/secrets/kubeconfig"
      }

      template {
        destination = "local/config.yaml"
        data        = <<-EOT
          extensions:
            file_storage: {directory: /state}
          receivers:
            file_log:
              include: [/var/log/pods/*/*/*.log]
              include_file_path: true
              start_at: beginning
              storage: file_storage
              retry_on_failure: {enabled: true, max_elapsed_time: 0}
              operators: [{type: container}]
          processors:
            k8s_attributes:
              auth_type: kubeConfig
              wait_for_metadata: true
              filter: {node: "${var.virtual_node}"}
              pod_association: [{sources: [{from: resource_attribute, name: k8s.pod.uid}]}]
              extract:
                metadata: [k8s.pod.uid, k8s.node.name, k8s.deployment.name, k8s.statefulset.name, k8s.job.name]
                labels: [{key: app.kubernetes.io/name, tag_name: service.name, from: pod}]
          exporters:
            otlp_http:
              endpoint: "${var.endpoint}"
              retry_on_failure: {max_elapsed_time: 0}
              sending_queue: {storage: file_storage}
          service:
            extensions: [file_storage]
            telemetry: {metrics: {level: none}}
            pipelines:
              logs: {receivers: [file_log], processors: [k8s_attributes], exporters: [otlp_http]}
        EOT
      }

      template {
        destination = "secrets/kubeconfig"
        perms       = "0400"
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/log-collector" }}{{ $secret := .secret.Value | parseJSON }}
          clusters:
            - name: c
              cluster: {server: "${var.api_server}", certificate-authority-data: "{{ index $secret.data "ca.crt" }}"}
          users: [{name: u, user: {token: "{{ base64Decode $secret.data.token }}"}}]
          contexts: [{name: d, context: {cluster: c, user: u}}]
          current-context: d
          {{ end }}
        EOT
      }

      resources {
        cpu    = 100
        memory = 256
      }
    }
  }
}
