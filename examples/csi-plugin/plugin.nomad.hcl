# The node plugin of a CSI driver, as a program on each Nomad client that runs pods (docs/storage/csi-drivers.md):
#
#   nomad job run -var driver=csi.example.com -var 'command=["/usr/local/bin/example-csi"]' plugin.nomad.hcl
#
# Before Nomad 1.8, change the file first:
#
#   sed -i.bak 's/disconnect { lost_after\(.*\) }/max_client_disconnect\1/' plugin.nomad.hcl
#
# The task has no csi_plugin block, because nomad-kubelet's agent calls the plugin, and Nomad does not.

# The name of the CSIDriver object.
variable "driver" {
  type = string
}

# The program on each client, and its arguments. It must listen on the socket in CSI_ENDPOINT.
variable "command" {
  type = list(string)
}

locals {
  socket_dir = "/run/nomad-kubelet/plugins/${var.driver}"
}

# For a second driver, choose another name.
job "csi-plugin" {
  type      = "system"
  node_pool = "all"
  # No pod can preempt it.
  priority = 95

  constraint {
    attribute = "${attr.driver.docker.runtimes}"
    operator  = "set_contains"
    value     = "nomad-kubelet"
  }

  # Update all clients at once. From Nomad 1.11 on, one unhealthy client would stop the update.
  update {
    max_parallel = 0
  }

  group "plugin" {
    # Otherwise, Nomad can replace the plugin after a disconnection, which ends its FUSE mounts.
    disconnect { lost_after = "8760h" }

    restart {
      attempts = 10
      interval = "15s"
      delay    = "1s"
      mode     = "delay"
    }

    task "plugin" {
      # The mounts must appear in the client's own mount namespace.
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = concat(["-c", "mkdir -p -m 700 \"$0\" && exec \"$@\"", local.socket_dir], var.command)
      }

      env {
        CSI_ENDPOINT = "unix://${local.socket_dir}/csi.sock"
      }

      # From Nomad 1.7 on, this is also a limit, which includes the FUSE processes of all volumes.
      resources {
        cpu        = 50
        memory     = 256
        memory_max = 4096
      }
    }
  }
}
