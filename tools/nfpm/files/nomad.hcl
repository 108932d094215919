# For this host's Nomad client; the package links it into /etc/nomad.d.
# With any other driver, a customer's job would run here unpaid and outside Joule's isolation.
client {
  options {
    "driver.allowlist" = "joule"
  }
}
