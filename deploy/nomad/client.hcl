# Settings that nomad-kubelet needs on each Nomad client that runs pods. `nomad-kubelet client-setup`
# installs this file, and overwrites it at each upgrade. Put your own settings into another file.
# `nomad-kubelet doctor` reports which of them are missing on a running client.

client {
  enabled = true

  # Pods request CPU in millicores, and Nomad counts MHz. Set 1000 * cores, so that 1 MHz is 1
  # millicore on each client. Otherwise, nomad-kubelet converts with the highest clock speed in
  # the pool, and pods reserve too much CPU on slower clients.
  # cpu_total_compute = 8000 # 8 cores

  # The maximum of a pod's terminationGracePeriodSeconds. The default is 30 seconds.
  max_kill_timeout = "1h"

  # If a client has more allocations than this, it deletes finished ones at once, with the records
  # of how their containers have ended. The default of 50 is less than the usual number of pods.
  gc_max_allocs = 1000

  # The client also deletes finished allocations if more than this percentage of the disk or of
  # the inodes is used. Many healthy machines exceed the defaults of 80 and 70.
  gc_disk_usage_threshold  = 90
  gc_inode_usage_threshold = 90

  # Let a pod connect to itself through its host port.
  bridge_network_hairpin_mode = true

  meta {
    # The CPU model of VMs (docs/vms/overview.md). qemu's default is too old for RHEL 9 and its relatives.
    # If the qemu plugin has an args_allowlist without -cpu, this must be empty.
    qemu_cpu = "max"

    # Gives VMs a UUID, and turns their sleep states off. If the qemu plugin has an args_allowlist
    # without -uuid and -global, this must be empty.
    qemu_firmware_options = "true"

    # The latest version of the machine that VMs get (docs/design/vms.md). If the qemu plugin has an
    # args_allowlist without -machine, -nodefaults, -cpu and -global, this must be empty.
    qemu_machine = "3"
  }

  template {
    # This is Nomad's default, but Nomad 1.6 drops it if there is a template block. These functions
    # would let every job run programs and write files as root, or recurse without end.
    function_denylist = ["plugin", "writeToFile", "executeTemplate"]

    # Jobs of the first layout (docs/design/versions.md) have templates that read Nomad Variables.
    # A client renders them again when it restarts. If the servers are unreachable, this fails,
    # and after 12 attempts (5 minutes) Nomad kills the pod. 0 means no limit.
    nomad_retry {
      attempts    = 0
      backoff     = "250ms"
      max_backoff = "5s"
    }
  }
}

limits {
  # nomad-kubelet has one connection for each watch and each Nomad client, all from one address.
  # By default, Nomad rejects more than 100. 0 means no limit.
  http_max_conns_per_client = 0
}

plugin "docker" {
  config {
    # The image of the container that keeps the network of a pod. The default image of older
    # Nomad versions is no longer available.
    infra_image = "registry.k8s.io/pause:3.10.1"

    # nomad-kubelet is the runtime that starts the containers of pods. It is required. The last
    # two are the same runtime with gVisor, and with a VM for each pod (docs/pods/kernels.md).
    allow_runtimes = ["runc", "nvidia", "nomad-kubelet", "nomad-kubelet-sandbox", "nomad-kubelet-vm"]

    # Required for hostPath volumes. hostAccess in the configuration of nomad-kubelet lists the
    # paths that pods can use.
    volumes {
      enabled = true
    }

    # The capabilities that containers can have. Docker's default capabilities are always required
    # for containers that add or drop capabilities. Add only those that hostAccess.capabilities
    # also allows.
    allow_caps = [
      "audit_write", "chown", "dac_override", "fowner", "fsetid", "kill",
      "mknod", "net_bind_service", "net_raw", "setfcap", "setgid", "setpcap",
      "setuid", "sys_chroot",
      "net_admin", # for kube-proxy in the pod network; pods get it only with hostAccess.capabilities
    ]

    # A privileged pod has root access to the machine. If you need such pods, set this and
    # hostAccess.privileged.
    allow_privileged = false

    # Log rotation for the pods of the first release. Later jobs set it themselves.
    logging {
      type = "json-file"
      config {
        max-file = "2"
        max-size = "25m"
      }
    }

    gc {
      # How long Nomad keeps an image after its last container. With the default of 3 minutes,
      # each run of a CronJob would pull its image again.
      image_delay = "24h"
    }
  }
}

# nomad-kubelet's agent (agent.nomad.hcl) requires raw_exec. With it, everybody who can submit jobs
# can run programs as root on this machine. Docker volumes allow the same. So let nobody else submit
# jobs, or only in Nomad namespaces with disabled_task_drivers = ["raw_exec", "docker"].
plugin "raw_exec" {
  config {
    enabled = true
  }
}
