# The service of deploy.nomad.hcl without Joule, for comparison: Nomad checks its health, and
# HAProxy finds it at a fixed port of each host.

variable "program" {
  type        = string
  description = "Path of the joule program on the hosts."
}

variable "version" {
  type    = string
  default = "1-good"
}

job "plain" {
  namespace = "acme"

  update {
    min_healthy_time  = "3s"
    healthy_deadline  = "25s"
    progress_deadline = "26s"
    auto_revert       = true
  }

  group "web" {
    count = 3

    network {
      port "http" {
        static = 8000
      }
    }

    service {
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1s"
      }
    }

    task "serve" {
      driver       = "raw_exec"
      kill_timeout = "10s"
      kill_signal  = "SIGTERM"

      env {
        DEMO_VERSION = var.version
      }

      config {
        command = var.program
        args    = ["demo", "-serve", ":8000"]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
