# Redis 6.2 or later that outlives its hosts: a primary and replicas, each with another supplier.
# docs/guides/customer/databases.md is its manual.
#
#   nomad var put nomad/jobs/redis password=...
#   nomad job run jobs/redis.nomad.hcl
#
# Your other tasks find the primary at db.redis.internal.

variable "image" {
  type        = string
  default     = "redis:7.2"
  description = "Needs sh. Empty: the hosts' own Redis, where they allow that."
}

variable "count" {
  type        = number
  default     = 3
  description = "Copies: the primary and one or two replicas."
}

variable "public" {
  type        = bool
  default     = false
  description = "Whether clients may come from outside, through the gateways."
}

variable "generation" {
  type        = number
  default     = 1
  description = "Raise it to begin with no data, after all copies were lost."
}

job "redis" {
  group "db" {
    count = var.count

    constraint {
      operator  = "distinct_property"
      attribute = "${attr.driver.joule.supplier}"
    }
    # A member is healthy once it has a copy, so Nomad replaces one copy at a time.
    update {
      max_parallel     = 1
      health_check     = "task_states"
      min_healthy_time = "5s"
    }
    migrate {
      max_parallel     = 1
      health_check     = "task_states"
      min_healthy_time = "5s"
    }
    restart {
      attempts = 30
      interval = "1m"
      delay    = "1s"
      mode     = "delay"
    }

    task "redis" {
      driver      = "joule"
      user        = "nobody"
      kill_signal = "SIGTERM"

      config {
        image   = var.image
        command = "/bin/sh"
        args    = ["/local/member.sh"]
        reach   = ["db.${NOMAD_JOB_ID}.internal"]
        pool {
          active        = 1
          fence         = "strict"
          standby       = "running"
          report_dir    = "/dev/shm"
          ready_file    = "/dev/shm/ready"
          restart_after = "never"
          on_promote    = "/bin/sh /local/promote.sh"
        }
        service {
          port     = 6379
          protocol = "tcp"
          private  = !var.public
        }
      }
      env {
        PRIMARY    = "db.${NOMAD_JOB_ID}.internal"
        GENERATION = var.generation
      }
      resources {
        cpu    = 500
        memory = 512
      }

      template {
        destination = "secrets/password"
        change_mode = "noop"
        data        = "{{ with nomadVar (print `nomad/jobs/` (env `NOMAD_JOB_ID`)) }}{{ index . `password` }}{{ end }}"
      }
      template {
        destination = "local/redis.conf"
        data        = <<-EOT
          # Half of the task's memory: copying to a replica may take as much again.
          maxmemory 256mb
          bind 127.0.0.1
          dir /alloc/data
          save ""
          repl-diskless-sync-delay 0
        EOT
      }
      # Every member starts as an empty replica. The memo names the generation that has had a
      # primary. From then on only a member that has copied a primary may become the next.
      template {
        destination = "local/common.sh"
        data        = <<-EOT
          set -eu
          run=/dev/shm
          export REDISCLI_AUTH="$(cat /secrets/password)"
          has_begun() { read -r memo </run/joule/memo; [ "0$memo" -ge "$GENERATION" ]; }
          may_lead() { [ -e $run/copied ] || ! has_begun; }
        EOT
      }
      template {
        destination = "local/promote.sh"
        data        = <<-EOT
          . /local/common.sh
          may_lead
          until [ "$(redis-cli replicaof no one)" = OK ]; do sleep 0.05; done # it refuses while it loads a copy
          : >$run/copied
          has_begun || echo "$GENERATION" >$run/memo
          until has_begun; do sleep 0.02; done
        EOT
      }
      template {
        destination = "local/member.sh"
        data        = <<-EOT
          . /local/common.sh
          [ "$REDISCLI_AUTH" ] || { echo "the variable nomad/jobs/$NOMAD_JOB_ID has no password" >&2; exit 1; }
          rm -f /alloc/data/*.rdb
          redis-server /local/redis.conf --replicaof "$PRIMARY" 6379 --requirepass "$REDISCLI_AUTH" --masterauth "$REDISCLI_AUTH" &
          server=$!
          trap 'kill $server; wait $server; exit' TERM
          while kill -0 $server; do
            info=$(redis-cli info replication 2>&1 | tr -d '\r')
            case $info in
              '# Replication'*role:master*) status="primary; replicas that follow: $(echo "$info" | grep -c state=online || true)" ;;
              *master_link_status:up*) : >$run/copied; status="replica, can take over" ;;
              *) if may_lead; then status="replica, can take over; the primary doesn't answer"
                 else status="can't take over: it has no copy yet"; fi ;;
            esac
            echo "$status" >$run/status
            echo "$info" | sed -n 's/^master_repl_offset://p' >$run/progress
            if may_lead; then : >$run/ready; else rm -f $run/ready; fi
            sleep 0.25
          done
          exit 1
        EOT
      }
    }
  }
}
