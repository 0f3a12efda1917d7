# The test replaces the words in capitals with the blocks of docs/network/nomad-services.md.
job "prices" {
  group "pod-network" {
    POD_NETWORK
    task "t" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "busybox:1.36"
        args  = ["sh", "-c", "echo pod-network >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }

  # This instance repeats the answer of a Kubernetes Service.
  group "host-network" {
    network {
      port "http" {}
      DNS
    }
    task "t" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image        = "busybox:1.36"
        network_mode = "host"
        work_dir     = "/tmp"
        args         = ["sh", "-c", "until wget -O index.html desk.office; do sleep 1; done; httpd -f -p $NOMAD_PORT_http"]
      }
      service {
        provider = "nomad"
        name     = "prices"
        port     = "http"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
