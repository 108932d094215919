# For this host's Nomad client; the package links it into /etc/nomad.d.
# With any other driver, a customer's job would run here unpaid and outside Joule's isolation.
client {
  max_kill_timeout = "10m" # a stopped task may finish long requests

  # Above these percentages, Nomad deletes an ended task's output at once.
  gc_disk_usage_threshold  = 95
  gc_inode_usage_threshold = 95

  options {
    "driver.allowlist" = "joule"
  }
}
