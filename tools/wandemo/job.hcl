# Two pools of one slot and two standbys, one for each kind of fence.

variable "program" {
  type = string
}

job "wan" {
  namespace = "acme"

  dynamic "group" {
    for_each = ["continue", "strict"]
    labels   = [group.value]

    content {
      count = 3

      constraint {
        distinct_hosts = true
      }

      task "serve" {
        driver = "joule"

        artifact {
          source      = var.program
          destination = "local"
        }

        config {
          command = "/local/joule"
          args    = ["demo", "-serve", "127.0.0.1:8000"]

          pool {
            active     = 1
            fence      = group.value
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
}
