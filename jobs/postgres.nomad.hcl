# PostgreSQL 15 or later that outlives its hosts: a primary and synchronous standbys, each with
# another supplier. docs/guides/customer/databases.md is its manual. `joule db create` runs it, or:
#
#   nomad var put nomad/jobs/postgres password=... replication_password=...
#   nomad job run jobs/postgres.nomad.hcl
#
# Your other tasks find the primary at db.postgres.internal. Hosts mount the supervisor, joule-postgres, into each task.

variable "image" {
  type        = string
  default     = "postgres:17"
  description = "Needs pgBackRest for a bucket. Empty: the hosts' own PostgreSQL, where they allow that."
}

variable "count" {
  type        = number
  default     = 3
  description = "Copies: 3 go on writing when one is lost, 2 wait until it is replaced."
}

variable "public" {
  type        = bool
  default     = false
  description = "Whether clients may come from outside, through the gateways."
}

variable "max_lag" {
  type        = string
  default     = "64MB"
  description = "A standby with more WAL than this to replay is left behind, and can't take over."
}

variable "standby_timeout" {
  type        = string
  default     = "1s"
  description = "How long commits wait for a silent standby, if there is another."
}

variable "cpu" {
  type    = number
  default = 1000
}

variable "memory" {
  type    = number
  default = 1024
}

variable "disk" {
  type        = number
  default     = 2000
  description = "MiB for each copy. Writes are refused once the data takes about 70 % of it."
}

variable "bucket" {
  type        = string
  default     = ""
  description = "https://HOST/BUCKET/PATH for this database's backups alone. Empty: no backups."
}

variable "restore_after" {
  type        = number
  default     = 60
  description = "Seconds without a primary after which a new member restores the backup."
}

variable "source" {
  type        = string
  default     = ""
  description = "A new database starts from the backups at this URL."
}

variable "source_time" {
  type        = string
  default     = ""
  description = "The point in time of those backups. Empty: their end."
}

variable "import_from" {
  type        = string
  default     = ""
  description = "A new database starts from a dump of the database with this private name."
}

variable "reach" {
  type        = string
  default     = ""
  description = "The private name of the bucket's server, if it is one of your services."
}

variable "guard" {
  type        = bool
  default     = false
  description = "Whether Joule's servers refuse `nomad job stop`. `joule db` sets it, and has its own stop."
}

job "postgres" {
  meta {
    joule_copies = var.count
    joule_guard  = var.guard
    # After `nomad job stop`, a host gives its old copy to the next member there.
    joule_keep_data = !var.guard
  }

  group "db" {
    count = var.count

    constraint {
      operator  = "distinct_property"
      attribute = "${attr.driver.joule.supplier}"
    }
    constraint {
      attribute = "${attr.driver.joule.postgres}"
      operator  = ">="
      value     = "1"
    }
    constraint {
      attribute = "${attr.driver.joule.disk_max_mib}"
      operator  = ">="
      value     = var.disk
    }
    network {
      # Only a bucket on the internet needs a bridge. "host" is Nomad's default: the task has only a loopback.
      mode = var.reach == "" && (var.bucket != "" || var.source != "") ? "bridge" : "host"
    }
    ephemeral_disk {
      size   = var.disk
      sticky = true
    }
    # A member is healthy once it could take over, so Nomad replaces one copy at a time.
    update {
      max_parallel      = 1
      health_check      = "task_states"
      min_healthy_time  = "5s"
      healthy_deadline  = "1h"
      progress_deadline = "2h"
    }
    migrate {
      max_parallel     = 1
      health_check     = "task_states"
      min_healthy_time = "5s"
      healthy_deadline = "1h"
    }
    # A restart keeps the data, a new allocation may not.
    restart {
      attempts = 30
      interval = "1m"
      delay    = "1s"
      mode     = "delay"
    }

    task "postgres" {
      driver       = "joule"
      user         = var.image == "" ? "nobody" : "postgres"
      kill_signal  = "SIGTERM"
      kill_timeout = "30s"

      config {
        image   = var.image
        command = "/run/joule/postgres"
        reach   = compact(["db.${NOMAD_JOB_ID}.internal", var.reach, var.import_from])
        pool {
          active        = 1
          fence         = "strict"
          standby       = "running"
          report_dir    = "/dev/shm"
          ready_file    = "/dev/shm/ready"
          restart_after = "never"
          on_promote    = "/run/joule/postgres await-promotion"
        }
        service {
          port     = 5432
          protocol = "tcp"
          private  = !var.public
        }
      }
      env {
        PRIMARY         = "db.${NOMAD_JOB_ID}.internal"
        MAX_LAG         = var.max_lag
        STANDBY_TIMEOUT = var.standby_timeout
        DISK            = var.disk
        BUCKET          = var.bucket
        RESTORE_AFTER   = var.restore_after
        SOURCE          = var.source
        SOURCE_TIME     = var.source_time
        IMPORT_FROM     = var.import_from
      }
      resources {
        cpu    = var.cpu
        memory = var.memory
      }
      # They count against the disk.
      logs {
        max_files     = 3
        max_file_size = 4
      }

      dynamic "template" {
        for_each = ["password", "replication_password", "take_over", "generation", "stopped", "closed", "config",
        "backup_password", "bucket_key", "bucket_secret", "bucket_region", "bucket_ca"]
        content {
          destination = "secrets/${template.value}"
          change_mode = "noop"
          data        = "{{ with nomadVar (print `nomad/jobs/` (env `NOMAD_JOB_ID`)) }}{{ index . `${template.value}` }}{{ end }}\n"
        }
      }
      template {
        destination = "local/pg_hba.conf"
        data        = <<-EOT
          # Every client seems to come from 127.0.0.1: never trust that.
          local all         postgres       trust
          host  all         all        all scram-sha-256
          host  replication replicator all scram-sha-256
        EOT
      }
      # `joule db` of release bbded222 runs this script.
      template {
        destination = "local/pgbackrest.sh"
        data        = "exec /run/joule/postgres \"$@\"\n"
      }
    }
  }
}
