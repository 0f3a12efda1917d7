# A job of the user on one client. The test replaces the words in capitals.
job "NAME" {
  constraint {
    attribute = "${node.unique.name}"
    value     = "CLIENT"
  }
  group "g" {
    task "t" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image        = "busybox:1.36"
        network_mode = "none"
        args         = ["sleep", "1d"]
      }
      resources {
        cpu    = 20
        memory = MEGABYTES
      }
    }
  }
}
