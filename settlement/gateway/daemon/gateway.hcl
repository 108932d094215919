# One gateway: joule gateway -config gateway.hcl
# joule gateway -config FILE --check validates a file.

domain    = "run.example.com"              # required: a service is at GROUP.JOB.NAMESPACE.run.example.com
advertise = "g1.example.com:443"           # required: where hosts dial this gateway
servers   = ["https://s1.example.com:7433", "https://s2.example.com:7433", "https://s3.example.com:7433"]   # required: all of them

https = ":443"                             # where users come, and hosts unless they have a port of their own
http  = ":80"                              # leads users to https; without https it serves them

# Examples from here on.
name       = "g1"                          # default: the machine's host name
hosts      = ":7436"                       # a port for hosts alone; advertise names it then
tcp        = [":5432", ":6379"]            # where users of TCP services come, with TLS; any port leads to any service
mysql      = [":3306"]                     # the same for clients of MySQL and MariaDB
ca_file    = "/etc/joule/api-ca.pem"       # the authority of the servers' certificates; default: the system's
token_file = "/etc/joule/gateway.token"    # mode 0600; joule operator token create g1 --role gateway
metrics    = "127.0.0.1:7437"              # /metrics and /healthz, to whoever reaches it; default: none
coordinates = [50.1, 8.7]                  # latitude and longitude, by which hosts' countries can be refuted; default: none
trust_names = false                        # true: a service gets any name that its job asks for; else DNS must say whose it is
trusted_proxies = ["10.0.0.0/8"]           # CDNs and load balancers whose X-Forwarded-* headers are believed; default: none
log_level  = "info"                        # debug, info, warn, error
log_format = "text"                        # or json

# Each is read again when its files change. Clients get the one that is for the name they ask for.
certificate {
  cert_file = "/etc/joule/run.example.com.pem"       # for *.run.example.com: it serves GROUP--JOB--NAMESPACE.run.example.com
  key_file  = "/etc/joule/run.example.com-key.pem"
}

# Certificates for customers' own names and for one address of each service, unless a file has one. Each is made when it is first asked for.
# Who writes this block agrees to the authority's terms.
acme {
  directory = "https://acme-v02.api.letsencrypt.org/directory"   # default: this one
  email     = "ops@example.com"
  storage   = "/var/lib/joule-gateway"     # required: a copy of the keys and certificates that the servers keep
  ca_file   = "/etc/joule/acme-ca.pem"     # of the directory's own certificate; default: the system's
}

# What users can have the gateway keep. These are the defaults, which suit 1 GiB of memory.
limits {
  wait            = "10s"      # for which a request waits for a task, in all its tries together; then 503
  waiting         = 1000       # requests of one customer that wait; then 503
  client_requests = 512        # of one address at once; then 429
  keep_bytes      = 65536      # of a request's body are kept for a repeat; longer ones are sent once
  kept_bytes      = 67108864   # of such bodies, all of one customer's together
  header_bytes    = 65536      # of a request; then 431
  header_time     = "10s"      # in which they must come; then the connection is closed
  stall           = "1m0s"     # in which the next part of an upload must come (then 408), or be taken of an answer (then it is broken off)
  idle            = "2m0s"     # for which a connection may do nothing
}
