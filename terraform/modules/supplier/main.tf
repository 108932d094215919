locals {
  ca_file = "${var.config_dir}/joule-ca.pem"
  config  = "${var.config_dir}/hostd.hcl"

  link = var.nomad_link ? "127.0.0.1:647" : null

  # null is left out: joule's own default holds.
  settings = { for name, h in var.hosts : name => {
    host       = name
    class      = h.class
    data_dir   = var.data_dir
    servers    = var.servers
    ca_file    = var.ca_certificate == null ? null : local.ca_file
    runtimes   = var.runtimes
    nomad_link = local.link
  } }

  files = { for name in keys(var.hosts) : name => merge(
    {
      (local.config) = templatefile("${path.module}/hostd.hcl.tftpl", {
        settings = local.settings[name]
        more     = trimspace(var.more_config)
      })
      "${var.nomad_config_dir}/joule.hcl" = templatefile("${path.module}/nomad.hcl.tftpl", { config = local.config, link = local.link })
    },
    var.ca_certificate == null ? {} : { (local.ca_file) = var.ca_certificate },
  ) }

  install = var.package == null ? [] : [
    "curl -fsSL --retry 10 --retry-connrefused -o /var/cache/joule.deb '${var.package.url}'",
    "echo '${var.package.sha256}  /var/cache/joule.deb' | sha256sum -c",
    "apt-get update -q",
    # Its hostd.hcl is a conffile: the one written here stays.
    "DEBIAN_FRONTEND=noninteractive apt-get install -y -q -o Dpkg::Options::=--force-confold /var/cache/joule.deb",
  ]

  # hostd takes tasks only while the Nomad client runs under its guard. Packages before 0.6 have none.
  guard = join(" ", [
    "if [ -f /usr/share/joule/nomad.conf ] && nomad=$(command -v nomad); then",
    "mkdir -p /etc/systemd/system/nomad.service.d &&",
    "sed \"s|/etc/joule/hostd.hcl -- .*|${local.config} -- $nomad agent -config ${var.nomad_config_dir}|\"",
    "/usr/share/joule/nomad.conf >/etc/systemd/system/nomad.service.d/guard.conf &&",
    "systemctl daemon-reload; fi",
  ])

  # A Nomad client that runs already sees its new plugin only when it starts again.
  start = [
    local.guard,
    "systemctl enable joule-hostd.service",
    "systemctl restart joule-hostd.service",
    "{ systemctl try-restart nomad.service || true; }",
  ]

  digests = { for name, files in local.files : name => sha256(jsonencode([files, local.install])) }

  update = { for name, files in local.files : name => join("\n", concat(
    ["set -eu", "if grep -qsx ${local.digests[name]} '${var.config_dir}/.applied'; then exit 0; fi", "rm -f '${var.config_dir}/.applied'"],
    [for path, content in files : "mkdir -p '${dirname(path)}'; echo '${base64encode(content)}' | base64 -d >'${path}'"],
    local.install, local.start, ["echo ${local.digests[name]} >'${var.config_dir}/.applied'"],
  )) }

  cloud_init = { for name in keys(var.hosts) : name => join("\n", ["#cloud-config", yamlencode({
    write_files = [for path, content in local.files[name] : { path = path, content = content, permissions = "0644" }]
    # One command: what follows a step that failed must not run.
    runcmd = [join(" && ", concat(local.install, local.start))]
  })]) }
}
