# Settings that nomad-kubelet needs on each Nomad server. Copy them into your configuration,
# which also sets addresses, data_dir and bootstrap_expect.

server {
  enabled = true

  # nomad-kubelet reads Nomad's event stream. If it is slower than the buffer is filled, Nomad
  # closes the stream, and nomad-kubelet must list all jobs again. When many pods start, the
  # default of 100 events is reached within a second.
  event_buffer_size = 20000

  default_scheduler_config {
    # Pods reserve their memory request, not their limit, and VMs get extra memory for qemu.
    # Nomad reads this setting only when the cluster is created. In an existing cluster, run:
    # nomad operator scheduler set-config -memory-oversubscription=true
    memory_oversubscription_enabled = true

    # Kubernetes decides which pods are preempted. If Nomad preempted a pod, it would look like
    # a failure.
    preemption_config {
      system_scheduler_enabled   = false
      sysbatch_scheduler_enabled = false
      batch_scheduler_enabled    = false
      service_scheduler_enabled  = false
    }
  }
}

limits {
  # nomad-kubelet has one connection for each watch and each Nomad client, all from one address.
  # By default, Nomad rejects more than 100. 0 means no limit.
  http_max_conns_per_client = 0

  # The same limit if nomad-kubelet connects to another agent, which forwards its requests here.
  rpc_max_conns_per_client = 1000
}
