# `joule nomad-guard` adds this file to the configuration of a host's Nomad client.
# The Nomad client renders customers' templates and registers their services as root,
# outside any container. These settings keep it away from this machine's own services and files.
client {
  template {
    function_denylist = [
      # Consul
      "caLeaf", "caRoots", "connect", "datacenters", "exportedServices", "importedServices", "key", "keyExists", "keyOrDefault",
      "ls", "node", "nodes", "partitions", "peerings", "safeLs", "safeTree", "service", "services", "tree",
      # Vault
      "pkiCert", "secret", "secrets",
      # This machine's programs, files, network, environment and log
      "file", "plugin", "sockaddr", "spew_dump", "spew_printf", "sprig_env", "sprig_expandenv", "sprig_getHostByName", "writeToFile",
      # Endless recursion would crash the client.
      "executeTemplate",
    ]
  }

  artifact {
    http_read_timeout = "10m"
  }

  # Jobs that were submitted to Joule 0.5 may ask for this.
  meta {
    joule_confined = "true"
  }
}

# Consul can't be turned off, so it gets an address at which nothing can listen.
consul {
  address          = "unix:///dev/null"
  auto_advertise   = false
  client_auto_join = false
}

# Any task can read the client's metrics at secrets/api.sock, and their labels would name its neighbours.
telemetry {
  filter_default = false
}
