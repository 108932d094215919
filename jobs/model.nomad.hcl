# A language model behind an OpenAI-compatible API. Users need a key from `joule key create`.
# It scales to zero without requests, and a host downloads the weights only once.

variable "model" {
  type        = string
  description = "A GGUF model at a commit, such as hf://ORG/NAME@COMMIT/*Q4_K_M.gguf."
}

variable "image" {
  type    = string
  default = "ghcr.io/ggml-org/llama.cpp:server"
}

variable "hub" {
  type    = string
  default = "https://huggingface.co"
}

job "llm" {
  namespace = "acme"

  constraint {
    attribute = "${attr.driver.joule.serving}"
    operator  = ">="
    value     = "1"
  }

  # A host's first start includes the download.
  update {
    healthy_deadline  = "1h"
    progress_deadline = "61m"
  }

  group "llm" {
    count = 1

    scaling {
      min = 0
      max = 10
      policy {
        idle = "5m"
      }
    }

    task "serve" {
      driver       = "joule"
      kill_timeout = "5m" # for generations that are under way

      config {
        image = var.image
        args  = ["--port", "8080", "--parallel", "4"] # llama.cpp finds the model in LLAMA_ARG_MODEL

        mount {
          type     = "model"
          source   = var.model
          endpoint = var.hub
          target   = "/models/llm"
        }

        pool {
          active     = 1
          ready_http = "http://127.0.0.1:8080/health"
        }

        service {
          port            = 8080
          max_concurrency = 4
          require_key     = true
        }
      }

      resources {
        cpu    = 2000
        memory = 4096
      }
    }
  }
}
