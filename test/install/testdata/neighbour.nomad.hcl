# The job of another team in the pod network. Nomad stops a system job whose constraint no longer holds.
job "neighbour" {
  type = "system"
  constraint {
    attribute = "${meta.netbridge}"
    value     = "ready"
  }
  constraint {
    attribute = "${node.unique.name}"
    value     = "client-2"
  }
  group "g" {
    network {
      mode = "cni/netbridge"
    }
    task "t" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "busybox:1.36"
        args  = ["sh", "-c", "echo neighbour >/tmp/index.html; exec httpd -f -h /tmp"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
