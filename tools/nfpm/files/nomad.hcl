# For this host's Nomad client; the package links it into /etc/nomad.d.
# With any other driver, a customer's job would run here unpaid and outside Joule's isolation.
client {
  max_kill_timeout = "10m" # a stopped task may finish long requests

  options {
    "driver.allowlist" = "joule"
  }
}
