# kube-proxy on each Nomad client of a pool, so that pods in the pod network can connect to
# ClusterIPs (docs/networking.md). `nomad-kubelet nomad-setup` registers this job, and writes the
# token of a service account with the role system:node-proxier to the Variable nomad/jobs/kube-proxy.

variable "node_pool" {
  type    = string
  default = "default"
}

# The virtual node of the pool. Services with internalTrafficPolicy: Local use only its pods.
variable "virtual_node" {
  type    = string
  default = "nomad"
}

variable "image" {
  type = string
}

job "kube-proxy" {
  type      = "system"
  node_pool = var.node_pool
  priority  = 90

  group "kube-proxy" {
    network {
      mode = "host"
    }

    restart {
      attempts = 10
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    task "kube-proxy" {
      driver = "docker"

      config {
        image        = var.image
        network_mode = "host"

        cap_add = ["net_admin"]
        command = "/usr/local/bin/kube-proxy"
        args = [
          "--proxy-mode=nftables",
          "--kubeconfig=${NOMAD_SECRETS_DIR}/kubeconfig",
          "--hostname-override=${var.virtual_node}",
          # Do not change the client's conntrack settings. The container cannot write them.
          "--conntrack-max-per-core=0",
          "--conntrack-min=0",
          "--conntrack-tcp-timeout-established=0",
          "--conntrack-tcp-timeout-close-wait=0",
        ]
      }

      template {
        destination = "secrets/kubeconfig"
        perms       = "0400"
        change_mode = "restart"
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/kube-proxy" }}
          apiVersion: v1
          kind: Config
          clusters: [{name: c, cluster: {server: "{{ .server }}", certificate-authority-data: "{{ .ca }}"}}]
          users: [{name: u, user: {token: "{{ .token }}"}}]
          contexts: [{name: d, context: {cluster: c, user: u}}]
          current-context: d
          {{ end }}
        EOT
      }

      resources {
        cpu    = 50
        memory = 256
      }
    }
  }
}
