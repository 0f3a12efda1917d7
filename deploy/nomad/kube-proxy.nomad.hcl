# kube-proxy on each Nomad client of a pool, so that pods in the pod network can connect to
# ClusterIPs (docs/network/setup.md). `nomad-kubelet nomad-setup` registers this job, and writes the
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

variable "program_dir" {
  type    = string
  default = "/usr/local/bin"
}

# Whether Nomad has memory oversubscription. The job then reserves less than its limit.
variable "oversubscribed" {
  type    = bool
  default = false
}

job "kube-proxy" {
  type      = "system"
  node_pool = var.node_pool
  priority  = 90

  # Update all clients at once. From Nomad 1.11 on, one unhealthy client would stop the update.
  update {
    max_parallel = 0
  }

  group "kube-proxy" {
    network {
      mode = "host"
      port "api" {}
    }

    restart {
      attempts = 10
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    # kube-proxy exits when its Node changes its address or is deleted. So it reaches the API server through this
    # proxy, which shows it a Node that never changes. It also resolves the mapped ports of imported services.
    task "fixed-node" {
      driver = "raw_exec"

      lifecycle {
        hook    = "prestart"
        sidecar = true
      }

      config {
        command = "${var.program_dir}/netbridge"
        args = [
          "fixed-node", var.virtual_node,
          "--kubeconfig=${NOMAD_TASK_DIR}/kubeconfig",
          "--listen=127.0.0.1:${NOMAD_PORT_api}",
          "--cert-file=${NOMAD_ALLOC_DIR}/api.crt",
          "--key-file=${NOMAD_TASK_DIR}/api.key",
        ]
      }

      template {
        destination = "local/kubeconfig"
        change_mode = "restart"
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/kube-proxy" }}
          clusters: [{name: c, cluster: {server: "{{ .server }}", certificate-authority-data: "{{ .ca }}"}}]
          contexts: [{name: d, context: {cluster: c}}]
          current-context: d
          {{ end }}
        EOT
      }

      resources {
        cpu        = 20
        memory     = var.oversubscribed ? 32 : 64
        memory_max = 64
      }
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
          # No load balancer sends to a client, so each caller counts as a pod. It then reaches a LoadBalancer with
          # externalTrafficPolicy: Local. With only the range of the pods, kube-proxy would masquerade all other
          # callers, and so open the Services to each machine that uses the client as its router.
          "--cluster-cidr=0.0.0.0/0",
          # Do not change the client's conntrack settings. The container cannot write them.
          "--conntrack-max-per-core=0",
          "--conntrack-min=0",
          "--conntrack-tcp-timeout-established=0",
          "--conntrack-tcp-timeout-close-wait=0",
        ]
      }

      # kube-proxy trusts only the certificate of fixed-node. Go reads this file at the first TLS handshake, when it
      # exists. A file in the kubeconfig would need a prestart task that waits for it, and a finished task can make a
      # restart of Nomad kill a process (docs/design/client.md).
      env {
        SSL_CERT_FILE = "${NOMAD_ALLOC_DIR}/api.crt"
        SSL_CERT_DIR  = "/nonexistent"
      }

      template {
        destination = "secrets/kubeconfig"
        perms       = "0400"
        change_mode = "restart"
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/kube-proxy" }}
          apiVersion: v1
          kind: Config
          clusters:
            - name: c
              cluster:
                server: https://127.0.0.1:{{ env "NOMAD_PORT_api" }}
          users: [{name: u, user: {token: "{{ .token }}"}}]
          contexts: [{name: d, context: {cluster: c, user: u}}]
          current-context: d
          {{ end }}
        EOT
      }

      resources {
        cpu        = 50
        memory     = var.oversubscribed ? 96 : 256
        memory_max = 256
      }
    }
  }
}
