# Prints the time every second, so that there is a cost and a log to watch on the dashboard.

job "clock" {
  namespace = "acme"
  type      = "batch"

  group "clock" {
    task "tick" {
      driver = "joule"

      config {
        command = "/bin/sh"
        args    = ["-c", "for i in $(seq 3600); do date; sleep 1; done"]
        budget  = "2.00" # USD
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
