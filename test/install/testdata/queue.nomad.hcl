# More batch work than all clients can take. Whenever one part ends, the next starts.
job "queue" {
  type     = "batch"
  priority = 10
  group "g" {
    count = 2000
    task "t" {
      driver = "mock_driver"
      config {
        run_for = "15s"
      }
      logs {
        disabled = true
      }
      resources {
        memory = 300
      }
    }
  }
}
