# nomad-kubelet's agent, on each Nomad client that has the runtime. It runs as root, and requires
# the raw_exec driver (client.hcl). Pods keep running if the agent is stopped, updated or restarted.
# `nomad-kubelet nomad-setup` registers this job.

# The path of the program on each client.
variable "program" {
  type    = string
  default = "/usr/local/bin/nomad-kubelet-agent"
}

variable "docker_host" {
  type    = string
  default = "unix:///var/run/docker.sock"
}

# In MB. `nomad-setup --agent-memory` sets it. With 0, the job chooses.
variable "memory" {
  type    = number
  default = 0
}

# Whether Nomad has memory oversubscription. The job then reserves less than its limit.
variable "oversubscribed" {
  type    = bool
  default = false
}

job "nomad-kubelet-agent" {
  namespace = "nomad-kubelet"
  type      = "system"
  node_pool = "all"
  priority  = 95

  constraint {
    attribute = "${attr.driver.docker.runtimes}"
    operator  = "set_contains"
    value     = "nomad-kubelet"
  }

  # Update all agents at once. From Nomad 1.11 on, the default is one at a time.
  update {
    max_parallel = 0
  }

  group "agent" {
    # Restart without limit. After 10 attempts, Nomad waits for the end of the interval.
    restart {
      attempts = 10
      interval = "15s"
      delay    = "1s"
      mode     = "delay"
    }

    task "agent" {
      driver = "raw_exec"

      config {
        command = var.program
      }

      env {
        DOCKER_HOST  = var.docker_host
        HOST_ADDRESS = "${attr.unique.network.ip-address}"
        # If a client sets this to "true", its pods can use each other's private images (docs/pods/images.md).
        SHARE_IMAGES = "${meta.nomad_kubelet_share_images}"
        # With an old version, the agent protects pods from a restart of Nomad (docs/design/client.md).
        CLIENT_VERSION = "${attr.nomad.version}"
      }

      # From Nomad 1.7 on, this is also a limit. It includes the files of the pods' ConfigMap and
      # Secret volumes. memory_max applies only with memory oversubscription. The shares of a
      # namespace follow from the limit (docs/reference/client-limits.md).
      resources {
        cpu        = 50
        memory     = var.memory > 0 ? var.memory : (var.oversubscribed ? 192 : 256)
        memory_max = max(var.memory, 2048)
      }
    }
  }
}
