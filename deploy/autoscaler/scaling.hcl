# A policy for the directory of the Nomad Autoscaler (docs/scale/autoscaling.md). Replace the names of the virtual node,
# the node pool and the target.
scaling "nomad-kubelet" {
  enabled = true
  type    = "cluster"
  min     = 0
  max     = 10

  policy {
    # The metric already waits before it falls.
    cooldown            = "30s"
    evaluation_interval = "10s"
    on_check_error      = "fail"

    check "clients_wanted" {
      source = "prometheus"
      # Never add "or vector(0)". While the metric is absent, the Autoscaler must do nothing.
      query        = "max(nomad_kubelet_clients_wanted{node=\"nomad\"})"
      query_window = "instant"

      strategy "pass-through" {}
    }

    # The pool shrinks only if both checks agree. This one objects while a client with data is unprotected.
    check "may_shrink" {
      source       = "prometheus"
      query        = "max(nomad_kubelet_clients_unprotected{node=\"nomad\"})"
      query_window = "instant"

      strategy "threshold" {
        upper_bound           = 1
        within_bounds_trigger = 1
        value                 = 0
      }
    }

    target "aws-asg" {
      aws_asg_name = "nomad-clients"
      node_pool    = "default"
      node_purge   = "true"
      # Also add machines while a client drains. Its evicted pods may need them.
      node_filter_ignore_drain = "true"

      # These three protect pods and data. Remove only clients that run nothing but system jobs.
      node_selector_strategy = "empty_ignore_system"
      # No deadline: if work has arrived since the client was chosen, the drain waits for it.
      node_drain_deadline = "0s"
      # Leave the clients alone that an operator has drained. They look empty, but can have data.
      node_filter_ignore_ineligible = "false"
      # Never set node_drain_ignore_system_jobs. The drain must wait for the system job that guards the data.
    }
  }
}
