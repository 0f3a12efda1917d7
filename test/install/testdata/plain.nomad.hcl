# A job that is not a pod, but uses the pod network.
job "plain" {
  group "g" {
    network {
      mode = "cni/netbridge"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }
  }
}
