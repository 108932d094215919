locals {
  hosts = { for name, s in var.servers : name => strcontains(s.address, ":") ? "[${s.address}]" : s.address }
  clients = { for name, s in var.servers : name =>
    s.public_name == null ? local.hosts[name] : strcontains(s.public_name, ":") ? "[${s.public_name}]" : s.public_name
  }

  # A cluster that stays on one machine needs neither certificates nor tokens.
  tls = !alltrue([for s in values(var.servers) : startswith(s.address, "127.") || s.address == "::1"])

  urls  = { for name, s in var.servers : name => "${local.tls ? "https" : "http"}://${local.clients[name]}:${s.api_port}" }
  peers = [for name, s in var.servers : "${local.hosts[name]}:${s.raft_port}"]

  certificates = { for name, s in var.servers : name => {
    ca   = "${var.config_dir}/joule-ca.pem"
    cert = "${var.config_dir}/${name}.pem"
    key  = "${var.config_dir}/${name}-key.pem"
    command = join(" ", concat(["joule tls cert create", name], [
      for n in distinct(compact([s.address, s.public_name])) :
      can(cidrhost("${n}/${strcontains(n, ":") ? 128 : 32}", 0)) ? "--ip ${n}" : "--dns ${n}"
    ]))
  } }

  own_nomad = var.nomad_servers != null
  units     = local.own_nomad ? "joule-nomad.service joule-server.service" : "joule-server.service"

  nomad_blocks = <<-EOT
    nomad_server {
      cert_file = "${var.config_dir}/global-server-nomad.pem"
      key_file  = "${var.config_dir}/global-server-nomad-key.pem"
    }

    nomad_clients {
      direct    = false
      ca_file   = "${var.config_dir}/nomad-agent-ca.pem"
      cert_file = "${var.config_dir}/global-client-nomad.pem"
      key_file  = "${var.config_dir}/global-client-nomad-key.pem"
    }
  EOT

  nomad_files = { for name, s in var.servers : name => {
    "${var.config_dir}/nomad-server.hcl" = templatefile("${path.module}/nomad.hcl.tftpl", {
      name       = name
      address    = s.address
      data_dir   = "/var/lib/joule-nomad-server"
      config_dir = var.config_dir
      peers      = [for host in values(local.hosts) : "${host}:4648"]
    })
    "/etc/systemd/system/joule-nomad.service" = templatefile("${path.module}/joule-nomad.service.tftpl", {
      program    = var.nomad_servers.program
      config_dir = var.config_dir
    })
  } if local.own_nomad }

  # null is left out: joule's own default holds.
  settings = { for name, s in var.servers : name => {
    name             = name
    data_dir         = s.data_dir
    listen           = "${local.hosts[name]}:${s.api_port}"
    api_advertise    = local.urls[name]
    raft_addr        = "${local.hosts[name]}:${s.raft_port}"
    bootstrap_expect = length(var.servers)
    retry_join       = length(var.servers) > 1 ? local.peers : null
    nomad            = local.own_nomad ? "http://127.0.0.1:4646" : var.nomad
    nomad_token_file = local.own_nomad ? coalesce(var.nomad_token_file, "${var.config_dir}/nomad.token") : var.nomad_token_file
    secrets_key_file = local.own_nomad ? "${var.config_dir}/secrets.key" : null
    tokens_file      = local.tls ? "${var.config_dir}/tokens.hcl" : null
    cert_file        = local.tls ? local.certificates[name].cert : null
    key_file         = local.tls ? local.certificates[name].key : null
    raft_ca_file     = local.tls ? local.certificates[name].ca : null
    raft_cert_file   = local.tls ? local.certificates[name].cert : null
    raft_key_file    = local.tls ? local.certificates[name].key : null
  } }

  files = { for name, s in var.servers : name => merge(try(local.nomad_files[name], {}), {
    "${var.config_dir}/server.hcl" = templatefile("${path.module}/server.hcl.tftpl", {
      settings = local.settings[name]
      more     = trimspace(join("\n", [local.own_nomad ? local.nomad_blocks : "", var.more_config]))
    })
    "/etc/systemd/system/joule-server.service" = templatefile("${path.module}/joule-server.service.tftpl", {
      config   = "${var.config_dir}/server.hcl"
      data_dir = s.data_dir
      own_disk = s.data_disk != null
    })
  }) }

  install = var.package == null ? [] : [
    # The package is a supplier's: its daemons have no business on a settlement server.
    "systemctl mask joule-hostd.service joule-relay.service",
    "curl -fsSL --retry 10 --retry-connrefused -o /var/cache/joule.deb '${var.package.url}'",
    "echo '${var.package.sha256}  /var/cache/joule.deb' | sha256sum -c",
    "apt-get update -q",
    "DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends -o Dpkg::Options::=--force-confold /var/cache/joule.deb",
  ]

  mount = { for name, s in var.servers : name => [for disk in compact([s.data_disk]) :
    "echo '${base64encode(templatefile("${path.module}/disk.sh.tftpl", { disk = disk, dir = s.data_dir }))}' | base64 -d | sh"
  ] }

  # Servers reach each other by their addresses, whatever clients call them.
  inner_urls = { for name, s in var.servers : name => "${local.tls ? "https" : "http"}://${local.hosts[name]}:${s.api_port}" }

  update = { for name in keys(var.servers) : name => templatefile("${path.module}/update.sh.tftpl", {
    name          = name
    config_dir    = var.config_dir
    files         = local.files[name]
    install       = local.install
    mount         = local.mount[name]
    digest        = sha256(jsonencode([local.files[name], local.install, local.mount[name]]))
    url           = local.inner_urls[name]
    others        = [for other, url in local.inner_urls : url if other != name]
    curl_options  = local.tls ? "--cacert '${local.certificates[name].ca}'" : ""
    units         = local.units
    ready_timeout = var.ready_timeout
  }) }

  cloud_init = { for name in keys(var.servers) : name => join("\n", ["#cloud-config", yamlencode({
    write_files = [for path, content in local.files[name] : { path = path, content = content, permissions = "0644" }]
    # One command: what follows a step that failed must not run.
    runcmd = [join(" && ", concat(local.install, local.mount[name], ["systemctl daemon-reload", "systemctl enable --now ${local.units}"]))]
  })]) }
}
