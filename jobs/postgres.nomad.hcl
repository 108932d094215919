# PostgreSQL 15 or later that outlives its hosts: a primary and synchronous standbys, each with
# another supplier. docs/guides/customer/databases.md is its manual. `joule db create` runs it, or:
#
#   nomad var put nomad/jobs/postgres password=... replication_password=...
#   nomad job run jobs/postgres.nomad.hcl
#
# Your other tasks find the primary at db.postgres.internal.

variable "image" {
  type        = string
  default     = "postgres:17"
  description = "Needs bash, and pgBackRest for a bucket. Empty: the hosts' own PostgreSQL, where they allow that."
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
  description = "MiB for each copy. A rehearsal of a restore needs room for a second copy."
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
        command = "/bin/bash"
        args    = ["/local/member.sh"]
        reach   = compact(["db.${NOMAD_JOB_ID}.internal", var.reach, var.import_from])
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

      dynamic "template" {
        for_each = ["password", "replication_password", "take_over", "generation", "stopped", "closed",
        "backup_password", "bucket_key", "bucket_secret", "bucket_region", "bucket_ca"]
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
          hba_file = '/dev/shm/pg_hba.conf'     # a copy of /local/pg_hba.conf
          restart_after_crash = off             # a standby is quicker
          wal_keep_size = 128MB                 # for pg_rewind, and for standbys that return
          max_slot_wal_keep_size = 512MB
          wal_retrieve_retry_interval = 100ms
          wal_receiver_timeout = 5s
          wal_receiver_status_interval = 1s

          archive_mode = ${var.bucket == "" ? "off" : "on"}
          archive_command = '/bin/bash /local/pgbackrest.sh push %p'
          archive_timeout = ${var.bucket == "" ? "0" : "4s"} # about what the loss of all copies costs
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
      template {
        destination = "local/pgbackrest.sh"
        data        = local.backups
      }
    }
  }
}

# HCL would read a dollar sign before a brace as its own, so these scripts write two signs there.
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
    server='' said='' password='' role=joining
    generation=$(</secrets/generation)

    say() { # for people, and in brackets for programs
      local facts='' problem='' text
      { read -r facts; read -r problem; } 2>/dev/null <$run/facts || true
      text="copy $copy: $*"
      [[ ! $problem ]] || text+="; $problem"
      facts="[role=$role $facts]"
      printf '%.*s %s\n' $((250 - $${#facts})) "$text" "$facts" >$run/status
      [[ $said == "$1" ]] || echo "$(date +%T.%3N) copy $copy: $*" >&2
      said=$1
    }
    as() { role=$1; shift; say "$@"; }
    backups() { /bin/bash /local/pgbackrest.sh "$@"; }
    last_error() { backups reason "$run/error"; }
    exec {never}<> <(:)
    pause() { read -rt "$1" -u $never || true; } # a sleep without a process
    has() { [[ " $1 " == *" $2 "* ]]; }
    ready() { if "$@"; then : >$run/ready; elif [[ -e $run/ready ]]; then rm $run/ready; fi; }
    new_name() { od -An -N4 -tx4 /dev/urandom | sed "s/ /$${2:-}/" >"$1.new"; sync "$1.new"; mv "$1.new" "$1"; sync "$(dirname "$1")"; }
    # A copy gets a new name before it is rewound or replaced, so no memo can list it by mistake.
    new_lineage() { new_name "$1" "$generation"; }
    rename_copy() { ready false; new_name $home/copy; read -r copy <$home/copy; }

    look() { # The slot comes first: a memo that is read after it is the newest.
      read -r epoch </run/joule/slot
      read -r lineage listed </run/joule/memo
      [[ $lineage == "$generation"* ]] || lineage='' listed='' # of a destroyed database with this name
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
      as joining starting
      rm -rf $PGDATA/postmaster.pid $PGDATA/pg_replslot/*
      backups gate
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
      local found=''
      [[ ! $BUCKET ]] || found=$(backups newest 2>$run/error) || give_up "the bucket can't be read: $(last_error)"
      if [[ $found == *backup* ]]; then restore "$BUCKET" ''; return; fi
      if [[ $SOURCE ]]; then restore "$SOURCE" "$SOURCE_TIME"; return; fi
      as joining creating the database
      rm -rf $home/new
      # Small segments make a failover quicker: the last one is copied once and sent twice.
      initdb -D $home/new -U postgres --pwfile=/secrets/password -A scram-sha-256 -E UTF8 --locale=C.UTF-8 --data-checksums --wal-segsize=2 >/dev/null
      postgres --single -D $home/new -c exit_on_error=on postgres >/dev/null <<<"create role replicator login replication in role pg_checkpoint; \
        grant execute on function pg_ls_dir(text, bool, bool), pg_stat_file(text, bool), pg_read_binary_file(text), \
        pg_read_binary_file(text, bigint, bigint, bool) to replicator"
      if [[ $IMPORT_FROM ]]; then
        as restoring "importing $IMPORT_FROM"
        backups import $home/new 2>$run/error & wait $! || give_up "the import failed: $(last_error)"
      fi
      new_lineage $home/new/lineage
      mv $home/new $PGDATA
    }

    give_up() { as failed "$1"; pause 30; exit 1; } # The restart frees the slot.

    restore() { # Makes this copy from the backups at $1, as of the time $2.
      stop
      as restoring restoring the backup
      backups recover "$1" "$2" $home/new >$run/recovered 2>$run/error & wait $! || give_up "the restore failed: $(last_error)"
      if [[ $lineage ]] && ! was_stopped; then echo "$(date +%s) $(<$run/recovered) $missed_at" >$home/restored; fi
      new_name $home/copy; read -r copy <$home/copy
      if [[ -d $PGDATA ]]; then mv $PGDATA "$home/abandoned-$(date +%s)"; fi
      mv $home/new $PGDATA
      restored=yes rewound='' fresh=yes
    }

    was_stopped() { # by `joule db stop`, which has put every commit into the bucket
      local c
      for c in $listed; do ! has "$(</secrets/stopped)" "$c" || return 0; done
      return 1
    }

    # A primary that this member can't reach may still work. Then its archive grows, or the memo changes.
    time_silence() {
      [[ $BUCKET ]] || return 0
      local newest
      newest=$(backups newest 2>$run/error) || { silent_since=''; as failed "no primary, and the bucket can't be read: $(last_error)"; return 1; }
      [[ $newest == *backup* ]] || { silent_since=''; return 0; }
      [[ $silent_since && $newest == "$silent_archive" && $listed == "$silent_memo" ]] ||
        silent_since=$SECONDS missed_at=$EPOCHSECONDS silent_archive=$newest silent_memo=$listed
    }

    may_restore() {
      [[ $silent_since && $listed == "$silent_memo" ]] && { ((SECONDS >= silent_since + RESTORE_AFTER)) || was_stopped; }
    }

    explain() { # why the primary didn't answer
      if [[ $1 == *'password authentication failed'* ]]; then
        silent_since=''
        as failed "the primary refuses the replication password: put a new replication_password into the job's variables"
      elif has "$listed" "$copy"; then
        as standby "standby, can take over; the primary doesn't answer"
      elif [[ ! $listed ]]; then
        as joining waiting for the first primary
      elif ! time_silence; then
        return 0
      elif [[ $silent_since ]]; then
        as behind "no primary: the backup is restored unless one returns within $RESTORE_AFTER s"
      else
        as behind "can't take over:" "$behind; copies with every commit: $listed; the primary: $1"
      fi
    }

    same_version() { # $1 is the major version of the data, and $2 says whose.
      [[ $1 != "$major" ]] || return 0
      as failed "can't start: the image has PostgreSQL $major, and $2 has $1. Use the old image, then joule db upgrade"
      pause 5
      return 1
    }

    cannot_start() { # Another copy helps only if this one isn't fresh.
      [[ $fresh ]] || { clone; return; }
      as failed "can't start: $(backups reason "$(ls -t /alloc/logs/postgres.stderr.* | head -n 1)")"
      pause 15
    }

    clone() { # The old data stays until the new is whole, and for good if it is another lineage's.
      rm -rf $home/new
      local version
      if ! version=$(psql -XAtqd "$primary" -c 'show server_version_num' 2>$run/error); then
        explain "$(sed 's/.*failed: //; q' $run/error)"
        pause 0.5
        return
      fi
      silent_since=''
      ready false
      same_version $((version / 10000)) "the primary" || return 0
      as joining copying the primary
      if ! { pg_basebackup -wd "$primary" -D $home/new -c fast 2>$run/error & wait $!; }; then
        rm -rf $home/new
        ((failures < 2)) || as failed "can't copy the primary: $(last_error)"
        pause $((failures < 2 ? 1 : failures * failures * 15))
        failures=$((failures < 8 ? failures + 1 : 8))
        return
      fi
      failures=0 fresh=yes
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
      as joining rewinding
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
      ! may_restore || received=0
      echo "$received" >$run/progress # The furthest standby gets the slot, so the others needn't rewind.
      if has "$listed" "$copy" && [[ $streams == t ]]; then
        as standby "synchronous standby, can take over"
        silent_since='' stuck=0 rewound='' behind='it has missed commits'
        return
      fi
      ask_primary
      [[ -e $run/heard ]] || return 0
      heard=$(<$run/heard); rm $run/heard
      read -r ok end attached <<<"$heard"
      if [[ $ok != ok ]]; then stuck=0; explain "$heard"; return; fi
      silent_since=''
      behind="it was last seen $(((end > replayed ? end - replayed + 1023 : 0) / 1024)) KiB behind"
      has "$listed" "$copy" || as behind "can't take over yet:" "$behind"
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
      as joining promoting
      local others='' standbys
      if has "$listed" "$copy"; then
        read -r _ standbys <<<"$listed"
        for c in $standbys; do [[ $c == "$copy" ]] || others+=" $c"; done
      else # The first primary, or a forced one: no other copy's data continues in this one.
        new_name $home/copy; read -r copy <$home/copy
        new_lineage $PGDATA/lineage; read -r ours <$PGDATA/lineage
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
          as blocked "primary; commits wait for a standby"
        elif [[ $new$kept != " $required" ]]; then # A copy leaves the memo before commits stop waiting for it,
          list $still
          require $new $kept
          mark=''
        elif [[ $listed != "$copy $required" ]]; then # and enters once it has those that didn't wait for it.
          [[ $mark ]] || { await_ranks; sql "select pg_current_wal_flush_lsn()"; mark=$answer; }
          sql "select array_agg(application_name) @> string_to_array('$required', ' ') from pg_stat_replication where least(sent_lsn, flush_lsn, replay_lsn) >= '$mark'"
          [[ $answer != t ]] || list $required
        else
          as primary "primary; commits wait for $required"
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
      has "$listed" "$copy" || [[ $forced == "$copy" || $restored ]] || { [[ ! $lineage ]] && ((epoch || SECONDS > 15)); }
    }
    may_hold() { may_lead || may_restore; }

    mkdir -p $home
    rm -rf $home/old
    if [[ -d $PGDATA && -s $home/copy ]]; then read -r copy <$home/copy; else rename_copy; fi
    for key in password replication_password; do
      [[ $(</secrets/$key) ]] || { echo "the variable nomad/jobs/$NOMAD_JOB_ID has no $key" >&2; exit 1; }
    done
    asking='' rewound='' stuck=0 stuck_at='' behind='it may lack commits'
    fresh='' failures=0 restored='' silent_since='' missed_at='' silent_archive='' silent_memo=''
    major=$(postgres -V | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
    if [[ $BUCKET$SOURCE ]] && ! command -v pgbackrest >/dev/null; then give_up "the image has no pgbackrest"; fi
    backups watch &
    while look; do
      if ((epoch)) && ! may_lead && may_restore; then
        ready true
        restore "$BUCKET" ''
      elif [[ ! -d $PGDATA ]]; then
        echo 0 >$run/progress
        ready may_hold
        if ((epoch)) && may_lead; then create; else clone; fi
      elif read -r ours <$PGDATA/lineage; [[ $lineage && $lineage != "$ours" ]] && ! may_lead; then
        echo 0 >$run/progress; ready may_restore; stop; clone
      elif [[ ! $server ]]; then
        same_version "$(<$PGDATA/PG_VERSION)" "its data" || continue
        if start; then fresh=''; else cannot_start; fi
      elif ready may_hold; ((epoch)) && may_lead; then
        promote
        lead
      else
        follow
        for _ in 1 2 3 4 5; do pause 0.02; read -r now </run/joule/slot; ((now == epoch)) || break; done
      fi
    done
  EOT

  backups = <<-EOT
    # Backups with pgBackRest, and what `joule db` runs in a member. The first argument names a function.
    set -euo pipefail
    for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
    home=/alloc/data/postgres run=/dev/shm
    export PGDATA=$home/data PGHOST=$run PGUSER=postgres PGDATABASE=postgres
    repository=$BUCKET

    tool() {
      local host bucket path port=443
      IFS=/ read -r _ _ host bucket path <<<"$repository"
      if [[ $host =~ ^(.*):([0-9]+)$ ]]; then host=$${BASH_REMATCH[1]} port=$${BASH_REMATCH[2]}; fi
      (
        unset $${!PGBACKREST_@}
        export PGBACKREST_STANZA=db PGBACKREST_LOCK_PATH=$run/locks PGBACKREST_SPOOL_PATH=$run/spool PGBACKREST_LOG_LEVEL_FILE=off \
          PGBACKREST_LOG_LEVEL_CONSOLE=off PGBACKREST_LOG_LEVEL_STDERR=warn PGBACKREST_IO_TIMEOUT=20 \
          PGBACKREST_PG1_PATH=$PGDATA PGBACKREST_PG1_SOCKET_PATH=$run PGBACKREST_PG1_USER=postgres \
          PGBACKREST_REPO1_TYPE=s3 PGBACKREST_REPO1_S3_URI_STYLE=path PGBACKREST_REPO1_S3_ENDPOINT=$host PGBACKREST_REPO1_STORAGE_PORT=$port \
          PGBACKREST_REPO1_S3_BUCKET=$bucket PGBACKREST_REPO1_PATH=/$path PGBACKREST_REPO1_S3_REGION=$(</secrets/bucket_region) \
          PGBACKREST_REPO1_S3_KEY=$(</secrets/bucket_key) PGBACKREST_REPO1_S3_KEY_SECRET=$(</secrets/bucket_secret) \
          PGBACKREST_REPO1_CIPHER_TYPE=aes-256-cbc PGBACKREST_REPO1_CIPHER_PASS=$(</secrets/backup_password) \
          PGBACKREST_REPO1_BUNDLE=y PGBACKREST_REPO1_RETENTION_FULL_TYPE=time PGBACKREST_REPO1_RETENTION_FULL=14 \
          PGBACKREST_COMPRESS_TYPE=zst PGBACKREST_START_FAST=y PGBACKREST_ARCHIVE_PUSH_QUEUE_MAX=$((DISK / 4))MB
        [[ ! $(</secrets/bucket_ca) ]] || export PGBACKREST_REPO1_STORAGE_CA_FILE=/secrets/bucket_ca
        exec pgbackrest --config=/dev/null "$@"
      )
    }
    ask() { psql -XAtq -v ON_ERROR_STOP=1 -c "$1"; }
    reason() { # the last error in a log, in one line
      { grep -aiE 'error:|fatal:|panic:' "$1" | grep -v 'the database system is' || cat "$1"; } | tail -n 1 | sed -E 's/.*(ERROR|FATAL|PANIC): *(\[[0-9]+\]: )?//' | tr -cd ' -~' | cut -c 1-150
    }

    inventory() { # pgBackRest exits with 0 here even if it can't read the bucket.
      local info
      info=$(tool info --output=json)
      [[ $info != *'"code":99'* ]] || { grep -o '"code":99,[^}]*"message":"[^"]*' <<<"$info" | sed 's/.*"message":"/ERROR: /; q' >&2; return 1; }
      echo "$info"
    }
    last_segment() { sed -n 's/.*"max":"\([0-9A-F]*\)".*/\1/p' <<<"$1"; }
    last_backup() { sed -n 's/.*"stop":\([0-9][0-9]*\).*/\1/p' <<<"$1"; }
    newest() { # Prints the last archived segment, and "backup" if there is one.
      local info; info=$(inventory) || return 1
      last_segment "$info"
      [[ ! $(last_backup "$info") ]] || echo backup
    }

    push() { # archive_command
      [[ -e $run/caught-up ]] || catch_up 2>$run/push.log || { cat $run/push.log >&2; return 1; }
      push_file "$1" 2>$run/push.log || { cat $run/push.log >&2; return 1; }
      [[ ! -s $run/push.log ]] || : >$run/due # it has dropped WAL to save the disk
    }
    push_file() { # The former primary's copy of a segment may end differently, which is error 45.
      local name=$${1##*/} status=0
      tool archive-push "$1" || status=$?
      ((status == 0)) || { ((status == 45)) && [[ $${name:0:8} < $(timeline) ]]; }
    }
    timeline() { ask "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"; }
    catch_up() { # A new primary archives what the former primary didn't.
      local info last file current
      until [[ $(ask 'select pg_is_in_recovery()') == f ]]; do sleep 0.1; done
      info=$(inventory) && current=$(timeline) || return 1
      last=$(last_segment "$info")
      [[ $last ]] || tool stanza-create --no-online || return 1
      for file in $(ls $PGDATA/pg_wal | grep -E '^[0-9A-F]{8}(\.history|[0-9A-F]{16})$'); do
        [[ $last && $file > $last && $${file:0:8} < $current ]] || continue
        push_file $PGDATA/pg_wal/$file || return 1
      done
      : >$run/due
      : >$run/caught-up
    }
    get() { # restore_command. PostgreSQL would take a failed download for the end of the WAL.
      local status=0
      repository=$1 PGDATA=$PWD
      tool archive-get "$2" "$3" || status=$?
      return $((status > 1 ? 255 : status))
    }

    backup() { # A full backup every week, and otherwise what has changed.
      local info full type=incr
      exec 9>$run/backup.lock; flock 9
      rm -f $run/due
      info=$(inventory)
      full=$(sed -n 's/.*"stop":\([0-9][0-9]*\)},"type":"full".*/\1/p' <<<"$info")
      ((full > $(date +%s) - 7 * 86400)) || type=full
      tool backup --type=$type
      date +%s >$run/backup
    }

    aside() { # Runs a server that only this script can reach on the data in $1, with more settings.
      PGDATA=$1 PGHOST=$(mktemp -d $run/aside.XXXX); shift
      trap 'pg_ctl stop -sm immediate 2>/dev/null || true; rm -rf $PGHOST' EXIT
      postgres -c config_file=/local/postgresql.conf -c hba_file=/local/pg_hba.conf -c listen_addresses= -c unix_socket_directories=$PGHOST \
        -c archive_mode=off -c synchronous_standby_names= -c shared_buffers=32MB -c hot_standby=off "$@" >&2 &
      until pg_isready -q; do kill -0 $! 2>/dev/null || return 1; sleep 0.2; done
    }
    replay() { # Restores the backups at $1, as of the time $2, into $3, and leaves the server running.
      local target=()
      repository=$1 PGDATA=$3
      [[ ! $2 ]] || target=(--type=time "--target=$2" --target-action=promote)
      rm -rf $3; mkdir -m 700 $3
      tool restore "$${target[@]}"
      aside $3 -c "restore_command=/bin/bash /local/pgbackrest.sh get $1 %f %p"
    }
    recover() { # Prints the time of the last commit, or else of the backup.
      replay "$@"
      local last; last=$(ask "select floor(extract(epoch from pg_last_xact_replay_timestamp()))")
      pg_ctl stop -st 3600
      sed -i '/^restore_command\|^recovery_target\|^# Recovery settings/d' $PGDATA/postgresql.auto.conf
      [[ $last ]] && echo "$last" || last_backup "$(inventory)"
    }
    import() {
      aside "$1"
      PGPASSWORD=$(</secrets/password) pg_dumpall -h "$IMPORT_FROM" |
        LC_ALL=C sed -E '1,/^\\connect/{/^CREATE ROLE (postgres|replicator);$/d}' | psql -Xqo /dev/null -v ON_ERROR_STOP=1
      vacuumdb -q --all --analyze-only
      pg_ctl stop -st 3600
    }
    rehearse() { # Restores the backup beside this copy, and reads every table.
      local last; last=$(last_segment "$(inventory)")
      (($(du -sm $PGDATA/base | cut -f 1) + $(used) < DISK)) || { echo "ERROR: the disk has no room for a second copy" >&2; return 1; }
      replay "$BUCKET" '' $home/rehearsal
      [[ $(ask "select substr(pg_walfile_name(pg_last_wal_replay_lsn() + 2 * pg_size_bytes(current_setting('wal_segment_size'))), 9) >= substr('$last', 9)") == t ]] ||
        { echo "ERROR: the archived WAL has a gap" >&2; return 1; }
      pg_dumpall >/dev/null
      date +%s >$home/rehearse
    }

    used() { { du -sm $home 2>/dev/null || true; } | cut -f 1; }
    age() { echo $(($(date +%s) - $(cat "$1" 2>/dev/null || echo 0))); }
    attempt() { # Runs a function, and keeps its error.
      if nice /bin/bash /local/pgbackrest.sh "$1" 2>$run/$1.log; then rm -f $run/$1.failed; else reason $run/$1.log >$run/$1.failed; tail $run/$1.log >&2; sleep 60; fi
      [[ $1 != rehearse ]] || rm -rf $home/rehearsal
    }
    watch() { # The primary makes backups, and one standby rehearses. Both report through the status.
      local facts problem disk busy='' round first late
      set +e
      rm -rf $home/rehearsal
      for ((round = 0; ; round++)); do
        ((round % 15)) || disk=$(used)
        facts="disk=$disk/$DISK" problem=''
        read -r _ _ first _ </run/joule/memo
        kill -0 "$busy" 2>/dev/null || busy=''
        if [[ $BUCKET && -e $run/primary ]]; then
          if [[ ! $busy && -e $run/caught-up ]] && { [[ -e $run/due || -e $run/backup.failed ]] || (($(age $run/backup) > 3600)); }; then attempt backup & busy=$!; fi
          facts+=" backup=$(cat $run/backup 2>/dev/null || echo 0)"
          late=$(ask "select from pg_ls_archive_statusdir() where name like '%.ready' and modification < now() - interval '30s' limit 1" | wc -l)
          if ((late)); then
            facts+=" fault=archive" problem="WAL isn't reaching the bucket: $(reason $run/push.log)"
          elif [[ -e $run/backup.failed ]]; then
            facts+=" fault=backup" problem="the backup failed: $(<$run/backup.failed)"
          fi
        elif [[ $BUCKET && $first == "$(<$home/copy)" ]]; then
          if [[ ! $busy ]] && ((round % 15 == 14 && $(age $home/rehearse) > 86400)) && [[ $(newest 2>/dev/null) == *backup* ]]; then attempt rehearse & busy=$!; fi
          [[ ! -e $run/rehearse.failed ]] || facts+=" fault=rehearsal" problem="the rehearsal of a restore failed: $(<$run/rehearse.failed)"
        fi
        [[ ! -e $home/rehearse ]] || facts+=" rehearsed=$(<$home/rehearse)"
        [[ ! -e $home/restored ]] || facts+=" restored=$(tr ' ' / <$home/restored)"
        if [[ -e $run/pg_hba.conf ]] && gate && is_closed; then facts+=" closed=1"; fi
        printf '%s\n' "$facts" "$problem" >$run/facts.new; mv $run/facts.new $run/facts
        sleep 2
      done
    }

    shell() { # psql, in the apps' database if there is one, and as their shared role
      ! is_closed || { echo "the database is stopped" >&2; return 1; }
      export PGAPPNAME=joule-db-connect
      [[ ! $(ask "select 1 from pg_database where datname = 'app'") ]] || export PGDATABASE=app PGOPTIONS='-c role=app'
      exec psql -X "$@"
    }
    flush() { # Returns when the bucket has every commit so far, and a later one.
      local segment
      PGOPTIONS='-c synchronous_commit=local' ask "select pg_logical_emit_message(true, 'joule', '')" >/dev/null
      segment=$(ask "select pg_walfile_name(pg_switch_wal() - 1)")
      until [[ -e $PGDATA/pg_wal/archive_status/$segment.done ]]; do
        ((SECONDS < 60)) || { echo "WAL isn't reaching the bucket: $(reason $run/push.log)" >&2; return 1; }
        sleep 0.1
      done
    }
    gate() { # Refuses new clients while the job's variable has "closed". Every member does, so a failover opens nothing.
      local rules; rules=$(</local/pg_hba.conf)
      [[ ! $(</secrets/closed) ]] || rules=$'# closed\nhost all replicator all scram-sha-256\nhost all all all reject\n'$rules
      [[ ! -e $run/pg_hba.conf || $rules != "$(<$run/pg_hba.conf)" ]] || return 0
      (umask 077; echo "$rules" >$run/pg_hba.conf.$$) && mv $run/pg_hba.conf.$$ $run/pg_hba.conf || return 1
      [[ ! -e $PGDATA/postmaster.pid ]] || pg_ctl reload -s
    }
    is_closed() { local line; read -r line <$run/pg_hba.conf; [[ $line == '# closed' ]]; }
    seal() { # Ends the sessions of a closed database, and puts all of it into the bucket.
      local clients="from pg_stat_activity where backend_type = 'client backend' and usename <> 'replicator'
        and (client_addr is not null or application_name = 'joule-db-connect')"
      is_closed || { echo "it isn't closed to clients" >&2; return 1; }
      ask "select pg_terminate_backend(pid, 5000) $clients" >/dev/null
      [[ $BUCKET ]] || return 0
      backup
      [[ $(ask "select count(*) $clients") == 0 ]] || { echo "a client is still connected" >&2; return 1; }
      SECONDS=0
      flush
    }

    "$@"
  EOT
}
