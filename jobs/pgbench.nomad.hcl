# A client of postgres.nomad.hcl that uses its private name. For `make demo-database` it prints
# how many commits of each run were acknowledged.

variable "password" {
  type = string
}

job "pgbench" {
  group "client" {
    constraint {
      attribute = "${attr.driver.joule.class}"
      value     = "datacenter"
    }
    task "pgbench" {
      driver = "joule"
      config {
        command = "/bin/bash"
        args    = ["/local/run.sh"]
        reach   = ["db.postgres.internal"]
      }
      env {
        PGHOST     = "db.postgres.internal"
        PGUSER     = "postgres"
        PGPASSWORD = var.password
      }
      template {
        destination = "local/run.sh"
        data        = <<-EOT
          for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
          while sleep 0.1; do
            writer=task-$(date +%s%N)
            printf '%s\n' '\set n :n + 1' "insert into commits values ('$writer', :n)" |
              pgbench -n -f - -D n=0 -R 50 -T 5 | sed -n "s/^number of transactions actually processed:/$writer/p"
          done
        EOT
      }
    }
  }
}
