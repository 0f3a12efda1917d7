# The netbridge agent on each Nomad client of a pool (docs/network/setup.md). It runs as root,
# because it configures the machine's routes, firewall rules and CNI network. It requires the
# raw_exec driver. The network keeps working if the job is stopped,
# updated or restarted.
#
# `nomad-kubelet nomad-setup` registers this job, and writes its tokens and certificates to the Variable
# nomad/jobs/netbridge. `nomad-kubelet client-setup` installs the programs.

variable "node_pool" {
  type    = string
  default = "default"
}

variable "fabric" {
  type    = string
  default = "default"
}

variable "consul_address" {
  type    = string
  default = "http://127.0.0.1:8500"
}

# The Kubernetes namespace with the records of a pod network without Consul. The Variable
# nomad/jobs/netbridge/netbridge must then have the items server, ca and token of Kubernetes.
variable "records_namespace" {
  type    = string
  default = ""
}

# The Nomad agent on the same machine.
variable "nomad_address" {
  type    = string
  default = "http://127.0.0.1:4646"
}

# The name in the certificate of that agent, if the certificate lacks its address.
variable "nomad_tls_server_name" {
  type    = string
  default = ""
}

variable "program_dir" {
  type    = string
  default = "/usr/local/bin"
}

# The address at which other machines reach the client. It can be a Nomad template. If it is empty, the agent uses the
# address of the default route.
variable "endpoint" {
  type    = string
  default = ""
}

# The network of the client. It can be a Nomad template. If the fabric has a relay, only clients with the same site
# exchange packets directly.
variable "site" {
  type    = string
  default = ""
}

# Whether pods can use hostPort. This slows down the start of pods.
variable "host_ports" {
  type    = bool
  default = false
}

# Whether to enforce NetworkPolicies. The Variable nomad/jobs/netbridge/netbridge must then have the
# items server, ca and token of Kubernetes.
variable "network_policies" {
  type    = bool
  default = false
}

# Whether each client has its own Consul token, in the file consul_token of state_dir.
variable "node_tokens" {
  type    = bool
  default = false
}

# The job installs netbridge-ipam in this directory. The client's cni_path must contain it.
variable "cni_bin_dir" {
  type    = string
  default = "/opt/cni/bin"
}

# The client's cni_config_dir.
variable "cni_config_dir" {
  type    = string
  default = "/opt/cni/config"
}

# The address of the name server for pods. If it is empty, there is none.
variable "dns_address" {
  type    = string
  default = ""
}

# The health server of the client's kube-proxy, which must be in nftables mode. The client gets no new pods unless that
# kube-proxy serves. If it is empty, pods wait for none.
variable "kube_proxy_health" {
  type    = string
  default = ""
}

# The addresses of the pods. Do not delete this directory when the job is stopped.
variable "state_dir" {
  type    = string
  default = "/var/lib/netbridge"
}

variable "socket" {
  type    = string
  default = "/run/netbridge/agent.sock"
}

# The memory that the agent reserves, in MB. From Nomad 1.7 on, it is also the limit, unless Nomad has memory
# oversubscription. With NetworkPolicies, the need grows with the pods of the cluster (docs/reference/benchmarks.md).
# With 0, the job chooses.
variable "memory" {
  type    = number
  default = 0
}

# Whether Nomad has memory oversubscription. The job then reserves less than its limit.
variable "oversubscribed" {
  type    = bool
  default = false
}

job "netbridge" {
  type      = "system"
  node_pool = var.node_pool
  # Start before the jobs that need the network.
  priority = 95

  # Before Nomad 1.11, update one client at a time, whether or not the last one is healthy. No packets are lost.
  update {
    max_parallel = 1
    stagger      = "10s"
  }

  group "netbridge" {
    # From Nomad 1.11 on, the block above would make a deployment, which one unhealthy client stops. This one takes
    # precedence there, and Nomad updates all clients at once. Earlier versions ignore it in a system job.
    update {
      max_parallel = 0
    }

    restart {
      # Restart without limit, because without the agent the network is not updated.
      attempts = 10
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    task "agent" {
      driver = "raw_exec"

      # Install the plugin before the agent marks the client as ready for pods. Replace the file atomically, because
      # Nomad may run it at this moment. This is no prestart task, because a finished task can make a restart of Nomad
      # kill a process (docs/design/client.md).
      config {
        command = "/bin/sh"
        args = ["-ec", <<-EOT
          from=${var.program_dir}/netbridge-ipam
          to=${var.cni_bin_dir}/netbridge-ipam
          if ! cmp -s "$from" "$to"; then
            mkdir -p ${var.cni_bin_dir}
            cp "$from" "$to.new"; chmod 0755 "$to.new"; mv "$to.new" "$to"
          fi
          exec "${var.program_dir}/netbridge" agent "--config=$NOMAD_TASK_DIR/agent.yaml"
        EOT
        ]
      }

      env {
        NETBRIDGE_KUBE_PROXY_HEALTH = var.kube_proxy_health
      }

      template {
        destination = "local/agent.yaml"
        change_mode = "restart"
        data        = <<-EOT
          fabric: ${var.fabric}
          node:
            kind: nomad
            id: "{{ env "node.unique.id" }}"
            endpoint: "${var.endpoint}"
            %{if var.site != ""}site: "${var.site}"%{endif}
          %{if var.records_namespace == ""}
          consul:
            address: ${var.consul_address}
            tokenFile: %{if var.node_tokens}${var.state_dir}%{else}{{ env "NOMAD_SECRETS_DIR" }}%{endif}/consul_token
            caFile: {{ env "NOMAD_SECRETS_DIR" }}/consul_ca
            certFile: {{ env "NOMAD_SECRETS_DIR" }}/consul_cert
            keyFile: {{ env "NOMAD_SECRETS_DIR" }}/consul_key
          %{endif}
          nomad:
            address: ${var.nomad_address}
            tlsServerName: "${var.nomad_tls_server_name}"
            tokenFile: {{ env "NOMAD_SECRETS_DIR" }}/nomad_token
            caFile: {{ env "NOMAD_SECRETS_DIR" }}/nomad_ca
            certFile: {{ env "NOMAD_SECRETS_DIR" }}/nomad_cert
            keyFile: {{ env "NOMAD_SECRETS_DIR" }}/nomad_key
          networkPolicies: ${var.network_policies}
          kubernetes:
            kubeconfig: {{ env "NOMAD_SECRETS_DIR" }}/kubeconfig
            %{if var.records_namespace != ""}recordsNamespace: ${var.records_namespace}%{endif}
          cni:
            configDir: ${var.cni_config_dir}
            hostPorts: ${var.host_ports}
          %{if var.dns_address != ""}dns: {address: ${var.dns_address}}%{endif}
          stateDir: ${var.state_dir}
          socket: ${var.socket}
        EOT
      }

      template {
        destination = "secrets/kubeconfig"
        perms       = "0400"
        change_mode = "restart"
        data        = <<-EOT
          {{ if ${var.network_policies || var.records_namespace != ""} }}{{ with nomadVar "nomad/jobs/netbridge/netbridge" }}
          clusters: [{name: c, cluster: {server: "{{ .server }}", certificate-authority-data: "{{ .ca }}"}}]
          users: [{name: u, user: {token: "{{ .token }}"}}]
          contexts: [{name: d, context: {cluster: c, user: u}}]
          current-context: d
          {{ end }}{{ end }}
        EOT
      }

      # The agent ignores empty files, and reads changed files without a restart.
      dynamic "template" {
        for_each = [
          "consul_token", "consul_ca", "consul_cert", "consul_key",
          "nomad_token", "nomad_ca", "nomad_cert", "nomad_key",
        ]
        content {
          destination = "secrets/${template.value}"
          perms       = "0400"
          change_mode = "noop"
          data        = "{{ with nomadVar `nomad/jobs/netbridge` }}{{ index . `${template.value}` }}{{ end }}"
        }
      }

      resources {
        cpu        = 50
        memory     = var.memory > 0 ? var.memory : (var.oversubscribed ? 64 : 128)
        memory_max = max(var.memory, 1024)
      }
    }
  }
}
