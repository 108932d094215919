# PostgreSQL 15 or later that outlives its hosts: a primary and synchronous standbys, each with
# another supplier. docs/guides/customer/databases.md is its manual.
#
#   nomad var put nomad/jobs/postgres password=... replication_password=...
#   nomad job run jobs/postgres.nomad.hcl
#
# Your other tasks find the primary at db.postgres.internal.

variable "image" {
  type        = string
  default     = "postgres:17"
  description = "Needs bash. Empty: the hosts' own PostgreSQL, where they allow that."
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

job "postgres" {
  group "db" {
    count = var.count

    constraint {
      operator  = "distinct_property"
      attribute = "${attr.driver.joule.supplier}"
    }
    ephemeral_disk {
      size   = 2000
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
        command = "/bin/bash"
        args    = ["/local/member.sh"]
        reach   = ["db.${NOMAD_JOB_ID}.internal"]
        pool {
          active        = 1
          fence         = "strict"
          standby       = "running"
          report_dir    = "/dev/shm"
          ready_file    = "/dev/shm/ready"
          restart_after = "never"
          on_promote    = "/bin/bash /local/promoted.sh"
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
      }
      resources {
        cpu    = 1000
        memory = 1024
      }

      dynamic "template" {
        for_each = ["password", "replication_password", "take_over"]
        content {
          destination = "secrets/${template.value}"
          change_mode = "noop"
          data        = "{{ with nomadVar (print `nomad/jobs/` (env `NOMAD_JOB_ID`)) }}{{ index . `${template.value}` }}{{ end }}\n"
        }
      }
      template {
        destination = "local/postgresql.conf"
        data        = <<-EOT
          shared_buffers = 256MB
          max_connections = 100

          listen_addresses = '127.0.0.1'
          unix_socket_directories = '/dev/shm'
          hba_file = '/local/pg_hba.conf'
          restart_after_crash = off             # a standby is quicker
          wal_keep_size = 128MB                 # for pg_rewind, and for standbys that return
          max_slot_wal_keep_size = 512MB
          wal_retrieve_retry_interval = 100ms
          wal_receiver_timeout = 5s
          wal_receiver_status_interval = 1s
        EOT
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
      template {
        destination = "local/promoted.sh"
        data        = "until [ -e /dev/shm/primary ]; do sleep 0.02; done\n"
      }
      template {
        destination = "local/member.sh"
        data        = local.member
      }
    }
  }
}

# HCL would read a dollar sign before a brace as its own, so this script has none.
locals {
  member = <<-EOT
    # Every member starts as a standby. One becomes the primary only if it has the pool's slot and
    # the pool's memo lists its copy of the data. The memo reads "LINEAGE PRIMARY STANDBY...", and
    # the primary keeps one rule: no commit is acknowledged before every listed copy has it.
    set -euo pipefail
    for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
    home=/alloc/data/postgres run=/dev/shm
    export PGDATA=$home/data PGHOST=$run PGUSER=postgres PGDATABASE=postgres PGPASSFILE=$run/pgpass
    primary="host=$PRIMARY user=replicator sslmode=disable gssencmode=disable connect_timeout=3"
    server='' said='' password=''

    say() { # for `joule pool status`
      echo "copy $copy: $*" >$run/status
      [[ $said == "$1" ]] || echo "$(date +%T.%3N) copy $copy: $*" >&2
      said=$1
    }
    exec {never}<> <(:)
    pause() { read -rt "$1" -u $never || true; } # a sleep without a process
    has() { [[ " $1 " == *" $2 "* ]]; }
    ready() { if "$@"; then : >$run/ready; elif [[ -e $run/ready ]]; then rm $run/ready; fi; }
    new_name() { od -An -N4 -tx4 /dev/urandom | tr -d ' ' >"$1.new"; sync "$1.new"; mv "$1.new" "$1"; sync "$(dirname "$1")"; }
    # A copy gets a new name before it is rewound or replaced, so no memo can list it by mistake.
    rename_copy() { ready false; new_name $home/copy; read -r copy <$home/copy; }

    look() { # The slot comes first: a memo that is read after it is the newest.
      read -r epoch </run/joule/slot
      read -r lineage listed </run/joule/memo
      read -r forced </secrets/take_over || true
      local now; IFS= read -r now </secrets/replication_password || true
      [[ $now != "$password" ]] || return 0
      password=$now
      (umask 077; sed 's/[:\\]/\\&/g; s/^/*:*:*:replicator:/' <<<"$now" >$PGPASSFILE)
    }

    sql() { # Asks this member's server, and sets $answer. An error ends the task.
      local line; answer=''
      printf '%s;\n\\echo .\n' "$1" >&"$to_psql"
      while IFS= read -rt 60 -u "$from_psql" line || exit 1; [[ $line != . ]]; do answer=$line; done
    }

    start() {
      say starting
      rm -rf $PGDATA/postmaster.pid $PGDATA/pg_replslot/*
      touch $PGDATA/standby.signal
      # Recovery must not aim at a timeline that this copy has heard of and never reached.
      for history in $(ls -r $PGDATA/pg_wal | grep '\.history$'); do
        ! compgen -G "$PGDATA/pg_wal/$(basename "$history" .history)????????????????" >/dev/null || break
        rm "$PGDATA/pg_wal/$history"
      done
      # A slot takes one connection at a time, so the primary never counts a copy twice.
      postgres -c config_file=/local/postgresql.conf -c primary_slot_name="copy_$copy" \
        -c primary_conninfo="$primary application_name=$copy options='-c wal_sender_timeout=$STANDBY_TIMEOUT'" &
      server=$!
      for ((waited = 0; ; waited++)); do
        ! pg_isready -q || break
        kill -0 $server 2>/dev/null || { server=''; return 1; }
        # A rewound copy opens only after it has streamed, for which it needs its slot.
        if ((waited % 20 == 5)); then ask_primary; fi
        if [[ $rewound ]] && ((waited > 6000)); then stop; return 1; fi # the WAL that it needs may be gone
        pause 0.05
      done
      rm -f $run/{to,from,heard}; mkfifo $run/{to,from}
      PGOPTIONS='-c synchronous_commit=local -c statement_timeout=0 -c log_statement=none' psql -XAtq -F ' ' -v ON_ERROR_STOP=1 <$run/to >$run/from &
      exec {to_psql}>$run/to {from_psql}<$run/from
    }

    stop() {
      [[ $server ]] || return 0
      kill -INT $server; wait $server || true
      server=''
      [[ ! -v to_psql ]] || exec {to_psql}>&- {from_psql}<&-
    }
    # Clients go on during this checkpoint, which leaves little for the one that they wait for.
    trap 'psql -Xqc checkpoint || true; stop; exit' TERM

    create() {
      say creating the database
      rm -rf $home/new
      # Small segments make a failover quicker: the last one is copied once and sent twice.
      initdb -D $home/new -U postgres --pwfile=/secrets/password -A scram-sha-256 -E UTF8 --locale=C.UTF-8 --data-checksums --wal-segsize=2 >/dev/null
      postgres --single -D $home/new -c exit_on_error=on postgres >/dev/null <<<"create role replicator login replication in role pg_checkpoint; \
        grant execute on function pg_ls_dir(text, bool, bool), pg_stat_file(text, bool), pg_read_binary_file(text), \
        pg_read_binary_file(text, bigint, bigint, bool) to replicator"
      new_name $home/new/lineage
      mv $home/new $PGDATA
    }

    explain() { # why the primary didn't answer
      if [[ $1 == *'password authentication failed'* ]]; then
        say "the primary refuses the replication password: put a new replication_password into the job's variables"
      elif has "$listed" "$copy"; then
        say "standby, can take over; the primary doesn't answer"
      elif [[ $listed ]]; then
        say "can't take over:" "$behind; copies with every commit: $listed; the primary: $1"
      else
        say waiting for the first primary
      fi
    }

    clone() { # The old data stays until the new is whole, and for good if it is another lineage's.
      rm -rf $home/new
      if ! psql -Xqd "$primary" -c '' 2>$run/error ||
        ! { say copying the primary; pg_basebackup -wd "$primary" -D $home/new -c fast 2>$run/error & wait $!; }; then
        explain "$(sed 's/.*failed: //; q' $run/error)"
        pause 0.5
        return
      fi
      rename_copy
      if [[ -d $PGDATA && $(<$PGDATA/lineage) != "$(<$home/new/lineage)" ]]; then mv $PGDATA "$home/abandoned-$(date +%s)"; fi
      if [[ -d $PGDATA ]]; then mv $PGDATA $home/old; fi
      mv $home/new $PGDATA
      rm -rf $home/old
      rewound=''
    }

    repair() { # This copy can't follow: it has records that the primary never got, or lacks some that are gone.
      psql -Xqd "$primary" -c checkpoint || return 0 # pg_rewind reads the timeline from the last one
      stop
      if [[ $rewound ]]; then clone; return; fi
      rename_copy
      say rewinding
      rewound=yes
      rm -rf $home/new
      mv $PGDATA $home/new # half a rewind is no database
      if pg_rewind -D $home/new --source-server="$primary"; then mv $home/new $PGDATA; fi
    }

    ask_primary() { # in the background, since a promotion must not wait for it
      ! kill -0 "$asking" 2>/dev/null || return 0
      {
        timeout 5 psql -XAtqwd "$primary" -F ' ' -c "
          select 'ok', pg_current_wal_flush_lsn() - '0/0', coalesce(
            (select state in ('catchup', 'streaming') from pg_stat_replication where application_name = '$copy' limit 1),
            (select false from pg_replication_slots where slot_name = 'copy_$copy'),
            pg_create_physical_replication_slot('copy_$copy') is null)" 2>&1 | sed 's/.*failed: //; q' >$run/hearing || true
        mv $run/hearing $run/heard
        pause 0.5
      } &
      asking=$!
    }

    follow() { # one round of a standby
      local received replayed streams heard ok end attached
      sql "select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0', pg_last_wal_replay_lsn() - '0/0',
        exists (select from pg_stat_wal_receiver where sender_host <> '' and last_msg_receipt_time > now() - interval '2s')"
      read -r received replayed streams <<<"$answer"
      echo "$received" >$run/progress # The furthest standby gets the slot, so the others needn't rewind.
      if has "$listed" "$copy" && [[ $streams == t ]]; then
        say "synchronous standby, can take over"
        stuck=0 rewound='' behind='it has missed commits'
        return
      fi
      ask_primary
      [[ -e $run/heard ]] || return 0
      heard=$(<$run/heard); rm $run/heard
      read -r ok end attached <<<"$heard"
      if [[ $ok != ok ]]; then stuck=0; explain "$heard"; return; fi
      behind="it was last seen $(((end > replayed ? end - replayed + 1023 : 0) / 1024)) KiB behind"
      has "$listed" "$copy" || say "can't take over yet:" "$behind"
      if [[ $attached == t || $replayed != "$stuck_at" ]]; then stuck=0 stuck_at=$replayed; else stuck=$((stuck + 1)); fi
      if ((stuck > 20)) || { ((stuck > 2)) && ! has "$listed" "$copy"; }; then stuck=0; repair; fi
    }

    list() { # Makes this copy and the given ones the only ones that may take over.
      set -- "$ours" "$copy" "$@"
      echo "$*" >$run/memo
      until look; [[ "$lineage $listed" == "$*" ]]; do pause 0.01; done
    }

    require() { # Makes commits wait for all given copies.
      required="$*"
      local names=''
      for c; do [[ ! $names ]] || names+=,; names+=\"$c\"; done
      sql "alter system set synchronous_standby_names = 'FIRST $# ($names)'; select pg_reload_conf()"
      await_ranks
    }

    await_ranks() { # Each WAL sender reloads by itself. New copies stand first, so its rank shows when it has.
      until sql "select count(*) from pg_stat_replication join pg_replication_slots on pid = active_pid where not pg_is_in_recovery()
        and state = 'streaming' and sync_priority <> coalesce(array_position(string_to_array('$required', ' '), application_name), 0)"
        ((answer == 0)); do pause 0.01; done
    }

    promote() {
      say promoting
      local others='' standbys
      if has "$listed" "$copy"; then
        read -r _ standbys <<<"$listed"
        for c in $standbys; do [[ $c == "$copy" ]] || others+=" $c"; done
      else # The first primary, or a forced one: no other copy's data continues in this one.
        new_name $home/copy; read -r copy <$home/copy
        new_name $PGDATA/lineage; read -r ours <$PGDATA/lineage
      fi
      [[ $others ]] || others=nobody
      list # The others return once they are on the new timeline, so no two primaries pick the same one.
      require $others
      for c in $others; do sql "select pg_create_physical_replication_slot('copy_$c')"; done
      sql "select pg_promote(false)"
      until sql "select pg_is_in_recovery()"; [[ $answer == f ]]; do pause 0.01; done
    }

    lead() { # The primary's loop. It loses its slot only by being frozen and killed.
      local applied='' mark='' swept=$SECONDS good new kept still
      while look; do
        if [[ $applied != "$password" ]]; then
          applied=$password
          sql '\set password `cat /secrets/replication_password`'$'\n'"alter role replicator password :'password'"
          : >$run/primary # on_promote waits for this
        fi
        # A copy that reports more than it was sent has diverged: its position is on an old timeline.
        sql "select string_agg(application_name, ' ') from pg_stat_replication join pg_replication_slots on pid = active_pid
          where slot_name = 'copy_' || application_name and application_name ~ '^[0-9a-f]{8}$' and state = 'streaming' and replay_lsn <= sent_lsn
          and pg_current_wal_flush_lsn() - replay_lsn < pg_size_bytes('$MAX_LAG') / case sync_priority when 0 then 4 else 1 end"
        good=$answer new='' kept='' still=''
        for c in $good; do has "$required" "$c" || new+=" $c"; done
        for c in $required; do
          has "$good" "$c" || continue
          kept+=" $c"
          ! has "$listed" "$c" || still+=" $c"
        done
        if [[ ! $good ]]; then # The last standbys stay required, and so can still take over.
          say "primary; commits wait for a standby"
        elif [[ $new$kept != " $required" ]]; then # A copy leaves the memo before commits stop waiting for it,
          list $still
          require $new $kept
          mark=''
        elif [[ $listed != "$copy $required" ]]; then # and enters once it has those that didn't wait for it.
          [[ $mark ]] || { await_ranks; sql "select pg_current_wal_flush_lsn()"; mark=$answer; }
          sql "select array_agg(application_name) @> string_to_array('$required', ' ') from pg_stat_replication where least(sent_lsn, flush_lsn, replay_lsn) >= '$mark'"
          [[ $answer != t ]] || list $required
        else
          say "primary; commits wait for $required"
        fi
        if ((SECONDS > swept + 10)); then # the slots of copies that are gone
          swept=$SECONDS
          psql -Xqo /dev/null -c "select pg_drop_replication_slot(slot_name) from pg_replication_slots
            where not active and slot_name ~ '^copy_' and strpos('$required', substr(slot_name, 6)) = 0" &
        fi
        pause 0.1
      done
    }

    may_lead() { # Without a memo anybody may, but the first holder gets a head start.
      has "$listed" "$copy" || [[ $forced == "$copy" ]] || { [[ ! $lineage ]] && ((epoch || SECONDS > 60)); }
    }

    mkdir -p $home
    rm -rf $home/old
    if [[ -d $PGDATA && -s $home/copy ]]; then read -r copy <$home/copy; else rename_copy; fi
    for key in password replication_password; do
      [[ $(</secrets/$key) ]] || { echo "the variable nomad/jobs/$NOMAD_JOB_ID has no $key" >&2; exit 1; }
    done
    asking='' rewound='' stuck=0 stuck_at='' behind='it may lack commits'
    while look; do
      if [[ ! -d $PGDATA ]]; then
        ready may_lead
        if ((epoch)) && may_lead; then create; else clone; fi
      elif read -r ours <$PGDATA/lineage; [[ $lineage && $lineage != "$ours" ]] && ! may_lead; then
        ready false; stop; clone
      elif [[ ! $server ]]; then
        start || clone
      elif ready may_lead; ((epoch)) && may_lead; then
        promote
        lead
      else
        follow
        for _ in 1 2 3 4 5; do pause 0.02; read -r now </run/joule/slot; ((now == epoch)) || break; done
      fi
    done
  EOT
}
