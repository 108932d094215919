# A service that is deployed again and again while it is in use: two tasks answer, one stands
# by. A version that doesn't get ready, or crashes, fails its deployment and is taken back.

variable "program" {
  type        = string
  description = "URL of an archive with the joule program, whose demo has the web server."
}

variable "version" {
  type        = string
  default     = "1-good"
  description = "A number and how the web server behaves: good, slow, broken or crashing."
}

job "app" {
  namespace = "acme"

  # Nomad's defaults are as safe, and take minutes to give a version up.
  update {
    min_healthy_time  = "3s"
    healthy_deadline  = "25s"
    progress_deadline = "26s"
    auto_revert       = true
  }

  group "web" {
    count = 3

    constraint {
      distinct_hosts = true
    }

    task "serve" {
      driver       = "joule"
      kill_timeout = "10s"

      artifact {
        source      = var.program
        destination = "local"
      }

      env {
        DEMO_VERSION = var.version
      }

      config {
        command = "/local/joule"
        args    = ["demo", "-serve", "127.0.0.1:8000"]

        pool {
          active     = 2
          ready_http = "http://127.0.0.1:8000/"
        }

        service {
          port = 8000
        }
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
