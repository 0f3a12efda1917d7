# The node plugin of a CSI driver from its vendor's image, on each Nomad client that runs pods
# (docs/storage/csi-drivers.md):
#
#   nomad job run -var driver=smb.csi.k8s.io -var image=IMAGE -var data_dir=/opt/nomad/data \
#     -var 'args=["--endpoint=unix:///csi/csi.sock", "--nodeid=$${node.unique.name}"]' image.nomad.hcl
#
# Take the image and the arguments from the plugin's container in the vendor's DaemonSet. Its sidecars are not needed.
# Before Nomad 1.8, change the file first:
#
#   sed -i.bak 's/disconnect { lost_after\(.*\) }/max_client_disconnect\1/' image.nomad.hcl
#
# The task has no csi_plugin block, because nomad-kubelet's agent calls the plugin, and Nomad does not.

# The name of the CSIDriver object.
variable "driver" {
  type = string
}

variable "image" {
  type = string
}

# The arguments of the image's entrypoint. It must listen on /csi/csi.sock, which is also in CSI_ENDPOINT.
variable "args" {
  type    = list(string)
  default = []
}

variable "env" {
  type    = map(string)
  default = {}
}

# The data_dir of the clients. If they set alloc_dir, it is the parent of that.
variable "data_dir" {
  type = string
}

# More directories of the client, such as "/lib/modules:/lib/modules:ro".
variable "volumes" {
  type    = list(string)
  default = []
}

# Vendors run their plugins privileged, which needs allow_privileged in plugin "docker". With false, the plugin can only
# mount and use FUSE. That needs sys_admin in allow_caps.
variable "privileged" {
  type    = bool
  default = true
}

locals {
  mounts = "${var.data_dir}/nomad-kubelet-mounts"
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
      driver = "docker"

      config {
        image = var.image
        args  = var.args

        privileged   = var.privileged
        cap_add      = var.privileged ? [] : ["sys_admin"]
        security_opt = var.privileged ? [] : ["apparmor=unconfined"]
        devices      = var.privileged ? [] : [{ host_path = "/dev/fuse", container_path = "/dev/fuse" }]

        # A mount keeps the network in which it was made, so that must outlive the container.
        network_mode = "host"

        # The agent sends the paths of the client. With rshared, the plugin's mounts appear there.
        volumes = concat([
          "/run/nomad-kubelet/plugins/${var.driver}:/csi",
          "${local.mounts}:${local.mounts}:rshared",
        ], var.volumes)
      }

      env = merge({ CSI_ENDPOINT = "unix:///csi/csi.sock" }, var.env)

      # The limit includes the FUSE processes of all volumes. memory_max applies only with memory oversubscription.
      resources {
        cpu        = 50
        memory     = 256
        memory_max = 4096
      }
    }
  }
}
