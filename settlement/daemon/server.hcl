# One settlement server: joule server -config server.hcl
# Everything but data_dir may be left out; what stands here is the default,
# unless the line says that it is an example. joule server -config FILE --check
# validates a file.

data_dir  = "/var/lib/joule-server"   # required
name      = "s1"                      # default: the machine's host name
listen    = "127.0.0.1:7433"          # of the API
raft_addr = "127.0.0.1:7434"          # for the other servers alone
nomad     = "http://127.0.0.1:4646"

log_level  = "info"                   # debug, info, warn, error
log_format = "text"                   # or json: one object a line

# Health checks (/healthz, /readyz, /livez) need no token. /metrics wants an
# operator's, unless it is public to whoever reaches listen.
metrics_public = false

# Web pages at the API's address, and where their "Add money" leads.
dashboard     = true
add_money_url = "https://pay.example.com/joule"
# Lets visitors create accounts. It needs secrets_key_file and notify.mail.
# sign_up_url = "https://joule.example.com"

# What customers' jobs may ask for. It should be the same on every server.
tenants {
  max_priority         = 50
  allow_host_resources = false   # host volumes, static ports and the host's network
  unpaid_limit         = "10m"   # how long an allocation may hold room that no lease pays for

  quota "*" {
    paid_for = "10m"   # how long a customer's money must pay for what its jobs reserve
    tasks    = 10000
  }
  quota "acme" {
    memory_mib = 1048576
    gpus       = 64
    runs_wait  = true   # for these limits, instead of being refused
  }
}

# Idle hosts prove their cores and memory at random times. The same on every server.
market {
  measure_every       = "24h"   # on average; "0s": never
  require_measurement = false   # true: a host that hasn't answered may sell only 2 cores and 2 GiB
  rank_gpu_speed      = false   # true: a GPU's measured speed counts in the ranking
}

# Customers' secrets are encrypted with this key; their apps' last output may take so much disk.
secrets_key_file = "/etc/joule/secrets.key"
task_logs_mib    = 2048

# The servers probe the buckets of customers' runs at public addresses, and in these networks (an example; default: none).
bucket_networks = ["10.0.5.0/24"]

# Ledger time never goes back, so a clock that jumps ahead is not followed at once:
# of several servers a majority must agree, a lone one's must stay so for a while
# (an hour's jump a minute, a year's four days). true: this machine's clock is right.
trust_clock = false

# Examples from here on.
nomad_token_file = "/etc/joule/nomad.token"      # mode 0600
cert_file        = "/etc/joule/api.pem"          # required unless listen is loopback
key_file         = "/etc/joule/api-key.pem"
tokens_file      = "/etc/joule/tokens.hcl"       # mode 0600; joule operator token create. None: this machine alone is answered
api_advertise    = "https://s1.example:7433"     # where clients reach this server

# A Nomad at https:// with an authority of its own (nomad tls ca create).
# nomad_ca_file         = "/etc/joule/nomad-agent-ca.pem"
# nomad_cert_file       = "/etc/joule/global-cli-nomad.pem"       # if it has verify_https_client
# nomad_key_file        = "/etc/joule/global-cli-nomad-key.pem"   # mode 0600
# nomad_tls_server_name = "server.global.nomad"                   # if its certificate lacks its address

# Several servers are one cluster.
bootstrap_expect  = 3                            # the same on the servers that begin together
retry_join        = ["10.0.0.1:7434", "10.0.0.2:7434", "10.0.0.3:7434"]
raft_advertise    = "10.0.0.1:7434"
raft_ca_file      = "/etc/joule/joule-ca.pem"    # joule tls ca create, joule tls cert create
raft_ca_key_file  = "/etc/joule/joule-ca-key.pem" # the server then renews its certificate itself
raft_cert_file    = "/etc/joule/s1.pem"
raft_key_file     = "/etc/joule/s1-key.pem"
remove_dead_after = "72h"                        # default: never

# Where the price of a JOULE comes from. Without this block operators set it.
rate {
  interval    = "15s"
  min_sources = 2
  max_age     = "2m"
  deviation   = "1.5%"
  move        = "0.1%"
  refresh     = "2m"

  source "one" {
    url       = "https://prices.example/joule"
    path      = "data.0.price"
    time_path = "data.0.time"
    weight    = 1
    timeout   = "5s"
    max_body  = 65536
  }
  source "two" {
    url  = "https://other.example/v1"
    path = "usd"
  }
}

# When a host is gone, and what the leader does then. Its token for Nomad needs
# the ACL policy in docs/guides/operator/nomad.md.
failover {
  lost_after = "10s"   # for which a majority of the servers has not heard it; default: 10s, and 5s for a host of class datacenter
  purge      = true    # its Nomad node is purged, and its allocations start elsewhere at once; false: when Nomad's own timers say so

  wait_for_runs = "10m"   # the longest that its runs wait for its return before that; "0s": they don't
}

# What the leader does about offences that the servers can prove by themselves:
# equivocation, and hosts that are lost with leases open. It should be the same
# on every server. What a fine comes to is the schedule's (joule fine schedule),
# as shares of the stake that is required. None is at first, and then nobody is
# fined: set it with joule policy stake. Leases of lost hosts are closed in any mode,
# so that their customers have the rest of the money back.
fines {
  mode       = "simulate"   # the log says what would be fined; or on, or off
  silence    = "10m"        # for which a majority of the servers has not heard a host, and Nomad has given it up
  mass_share = "20%"        # where more of the hosts (and more than one) fall silent at once, it is nobody's fault
}

# Backups of the ledger with its whole history. Each is read back and verified
# before an older one is deleted. Give the block to one server, or to several.
backup {
  every = "24h"
  keep  = 7
  # dir = "/mnt/backups/joule"   # instead of s3; it must exist
  s3 {
    url             = "https://s3.eu-central-1.amazonaws.com/my-bucket/joule"
    region          = "eu-central-1"
    access_key      = "AKIAEXAMPLE"
    secret_key_file = "/etc/joule/backup.key"   # mode 0600
  }
}

# Old history moves to cheaper storage, and is fetched when a bill needs it.
# Give all servers the same block. Never delete anything there.
history {
  keep = "90d"
  # dir = "/mnt/archive/joule"   # instead of s3; it must exist
  s3 {
    url             = "https://s3.eu-central-1.amazonaws.com/my-archive/joule"
    region          = "eu-central-1"
    access_key      = "AKIAEXAMPLE"
    secret_key_file = "/etc/joule/history.key"   # mode 0600
  }
}

# The bucket for customers' volumes, and for the directories of detached runs. Give all servers the same block.
volumes {
  quota_gib = 100               # of each customer
  quotas    = { acme = 2000 }   # an example of exceptions
  total_gib = 5000              # an example: of all customers together; no limit by default
  keep      = "168h"            # how long an earlier snapshot, or a run's fetched results, stay

  download_gib = 1000             # an example: of each customer in a month; no limit by default
  downloads    = { acme = 20000 } # an example of exceptions

  s3 {
    url             = "https://s3.eu-central-1.amazonaws.com/my-volumes/joule"
    region          = "eu-central-1"
    access_key      = "AKIAEXAMPLE"
    secret_key_file = "/etc/joule/volumes.key"   # mode 0600
  }
}

# The channels of `joule notify`. All servers need the same block and files.
notify {
  mail {
    relay         = "smtp.example.com:587"
    from          = "Joule <joule@example.com>"
    tls           = "starttls"                   # or "implicit", "none"
    username      = "joule"
    password_file = "/etc/joule/smtp.password"   # mode 0600
    # ca_file     = "/etc/joule/smtp-ca.pem"     # default: the system's authorities
  }
  webhook {
    key_file       = "/etc/joule/webhook.key"    # at least 32 random characters; mode 0600
    allow_networks = []                          # beside public addresses, for every customer and supplier
  }
}

# What clients together, and each of them (a token, or an address), may ask at
# once. What is beyond is refused with a hint when to try again. The defaults
# suit 1 GiB of memory for the API.
limits {
  requests        = 2048        # calls that run at once: no more can wait for the log
  client_requests = 256
  reads           = 64          # of those, calls that read much
  client_reads    = 16
  client_rate     = 1000        # calls a second; one that the ledger refuses counts as 10
  client_burst    = 2000        # and at once after a pause
  sessions        = 20000       # of hosts
  client_sessions = 5000        # from one address
  batch_bytes     = 268435456   # of usage that waits to be settled
  heartbeat_rate  = 100         # a second, of one host; faster ones wait
  message_bytes   = 65536       # of one message of a call
  session_message = 1048576     # of one message of a host's session
}

# What `joule join` configures hosts' Nomad clients with. Needed where hosts reach Nomad at other
# addresses than its servers do, or where it has TLS.
# nomad_clients {
#   servers    = ["nomad.example:4647"]
#   region     = "global"
#   datacenter = "dc1"
#   direct     = true   # false: hosts connect only through the settlement servers
#   ca_file    = "/etc/joule/server/nomad-agent-ca.pem"
#   cert_file  = "/etc/joule/server/global-client-nomad.pem"
#   key_file   = "/etc/joule/server/global-client-nomad-key.pem"
# }

# Says that Nomad serves this cluster alone: the servers bootstrap its ACLs with nomad_token_file, and
# backups and restores include its state. `joule server init` writes this block.
# nomad_server {
#   cert_file       = "/etc/joule/server/nomad-server.pem"
#   key_file        = "/etc/joule/server/nomad-server-key.pem"
#   gossip_key_file = "/etc/joule/server/nomad-gossip.key"   # only passed on to servers that join
# }

# The gateway that `joule server restore` sets up if no gateway has reported its settings, and the default
# settings of invited gateways.
# first_gateway {
#   domain     = "run.example.com"
#   acme_email = "ops@example.com"
# }

# An outsider who cosigns the log of receipts, with a stock witness such as litewitness. There may be
# several blocks; give every server the same.
# witness {
#   url = "https://witness.example"
#   key = "witness.example+HASH+KEY"   # its verifier key
#   log_key_file = "/etc/joule/server/log-key.pem"   # for a witness that accepts one key for a log
# }
