job "front" {
  group "front" {
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
      # With this block, the job finds Kubernetes Services by name.
      dns {
        servers  = ["169.254.20.53"]
        searches = ["svc.cluster.local"]
        options  = ["ndots:2"]
      }
    }

    service {
      provider = "nomad"
      name     = "front"
      port     = "http"
      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "10s"
      }
    }

    # Keep answering until Kubernetes has removed the endpoint.
    shutdown_delay = "10s"

    task "front" {
      driver = "docker"
      config {
        image = "busybox:1.36"
        args = ["sh", "-c", <<-EOT
          mkdir /tmp/cgi-bin
          cat >/tmp/cgi-bin/index.cgi <<'END'
          #!/bin/sh
          echo
          echo "front is a job, $(wget -qO- http://stock.shop 2>&1)"
          END
          chmod +x /tmp/cgi-bin/index.cgi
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
