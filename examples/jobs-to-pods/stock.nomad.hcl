job "stock" {
  group "stock" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }

    service {
      provider = "nomad"
      name     = "stock"
      port     = "http"
      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "10s"
      }
    }

    # Keep answering until Kubernetes has removed the endpoint.
    shutdown_delay = "10s"

    task "stock" {
      driver = "docker"
      config {
        image = "busybox:1.36"
        args = ["sh", "-c", <<-EOT
          echo stock is a job >/tmp/index.html
          trap exit TERM
          httpd -f -p 8080 -h /tmp & wait
        EOT
        ]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
