# The first version of deploy/autoscaler/scaling.hcl. Users have copied it, so it must stay safe.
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

    target "aws-asg" {
      aws_asg_name = "nomad-clients"
      node_pool    = "default"
      node_purge   = "true"

      # These three protect pods and data. Remove only clients that run nothing but system jobs.
      node_selector_strategy = "empty_ignore_system"
      # No deadline: if work has arrived since the client was chosen, the drain waits for it.
      node_drain_deadline = "0s"
      # Leave the clients alone that an operator has drained. They look empty, but can have data.
      node_filter_ignore_ineligible = "false"
    }
  }
}
