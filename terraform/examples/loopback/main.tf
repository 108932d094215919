# A whole cluster on this machine, to try things out: three settlement servers, Nomad,
# and a supplier's host that runs jobs. It needs root, for the host makes containers.
terraform {
  required_version = ">= 1.5"
  required_providers {
    joule = { source = "terraform.local/joulecloud/joule" }
  }
}

variable "dir" {
  description = "Directory for everything; a short path, since sockets are made below it."
  type        = string
  default     = "/tmp/joule-tf"
}

variable "bin" {
  description = "Directory with what make build made."
  type        = string
}

variable "nomad" {
  description = "Path of the Nomad program."
  type        = string
}

variable "runc" {
  description = "Path of runc."
  type        = string
}

variable "ports" {
  description = "Nine free ports of 127.0.0.1: the servers' APIs, their Raft, and Nomad's http, rpc and serf."
  type        = list(number)
  default     = [17433, 17434, 17435, 17436, 17437, 17438, 17439, 17440, 17441]
}

locals {
  process = "${abspath(path.module)}/process.sh"
  joule   = "${var.bin}/joule"
  nomad   = "http://127.0.0.1:${var.ports[6]}"
  host    = "${var.dir}/host"
}

provider "joule" {
  address = "http://127.0.0.1:${var.ports[0]}"
}

module "settlement" {
  source = "../../modules/settlement"
  nomad  = local.nomad
  servers = { for i in range(3) : "s${i + 1}" => {
    address   = "127.0.0.1"
    api_port  = var.ports[i]
    raft_port = var.ports[3 + i]
    data_dir  = "${var.dir}/s${i + 1}/data"
  } }
}

resource "terraform_data" "server" {
  for_each         = module.settlement.urls
  triggers_replace = module.settlement.files[each.key]
  input            = { process = local.process, dir = "${var.dir}/${each.key}" }

  provisioner "local-exec" {
    command = <<-EOT
      set -e
      mkdir -p "$DIR"
      printf %s "$CONFIG" >"$DIR/server.hcl"
      "$PROCESS" start "$DIR" server "$JOULE" server -config "$DIR/server.hcl"
      for try in $(seq 150); do
        if "$JOULE" --addr "$URL" --timeout 2s customer list >/dev/null 2>&1; then exit 0; fi
        sleep 0.2
      done
      tail "$DIR/server.log"
      exit 1
    EOT
    environment = {
      PROCESS = local.process
      DIR     = "${var.dir}/${each.key}"
      JOULE   = local.joule
      URL     = each.value
      CONFIG  = module.settlement.files[each.key]["/etc/joule/server.hcl"]
    }
  }
  provisioner "local-exec" {
    when    = destroy
    command = "'${self.input.process}' stop '${self.input.dir}' server"
  }
}

module "supplier" {
  source     = "../../modules/supplier"
  supplier   = "west-dc"
  hosts      = { dc-1 = { class = "datacenter" } }
  servers    = values(module.settlement.urls)
  config_dir = local.host
  data_dir   = "${local.host}/data"
  runtimes   = [var.runc]
  # Jobs may run this machine's programs, so that trying it needs no image.
  more_config = <<-EOT
    allow_host_root = true
    shim            = "${var.bin}/joule-shim"
    isolation {
      user_namespace = "auto"
      seccomp        = "auto"
    }
  EOT
}

# The machine makes its key, as a real one does.
resource "terraform_data" "host_key" {
  triggers_replace = module.supplier.files["dc-1"]

  provisioner "local-exec" {
    command = <<-EOT
      set -e
      mkdir -p "$DIR"
      printf %s "$CONFIG" >"$DIR/hostd.hcl"
      "$JOULE" host key --config "$DIR/hostd.hcl" >"$DIR/host.pub"
    EOT
    environment = {
      DIR    = local.host
      JOULE  = local.joule
      CONFIG = module.supplier.files["dc-1"]["${local.host}/hostd.hcl"]
    }
  }
}

data "joule_host_key" "dc1" {
  file       = "${local.host}/host.pub"
  depends_on = [terraform_data.host_key]
}

resource "joule_customer" "acme" {
  name       = "acme"
  namespace  = "default"
  depends_on = [terraform_data.server]
}

resource "joule_supplier" "west" {
  name       = "west-dc"
  depends_on = [terraform_data.server]
}

resource "joule_host" "dc1" {
  name       = "dc-1"
  supplier   = joule_supplier.west.name
  class      = "datacenter"
  public_key = data.joule_host_key.dc1.public_key
}

resource "joule_offer" "dc1" {
  host   = joule_host.dc1.name
  base   = "0.90"
  cpu    = "0.09"
  memory = "0.01"
}

# Where systemd runs, these are units of the Debian package.
resource "terraform_data" "hostd" {
  triggers_replace = terraform_data.host_key.id
  input            = { process = local.process, dir = local.host }
  depends_on       = [joule_offer.dc1]

  provisioner "local-exec" {
    command = <<-EOT
      set -e
      '${local.process}' start '${local.host}' relay '${local.joule}' relay -config '${local.host}/hostd.hcl'
      '${local.process}' start '${local.host}' hostd '${local.joule}' hostd -config '${local.host}/hostd.hcl'
    EOT
  }
  provisioner "local-exec" {
    when    = destroy
    command = "'${self.input.process}' stop '${self.input.dir}' hostd && '${self.input.process}' stop '${self.input.dir}' relay"
  }
}

locals {
  # The cloud fingerprinters would wait for metadata services that are not there.
  nomad_config = <<-EOT
    name                 = "dc-1"
    data_dir             = "${var.dir}/nomad/data"
    plugin_dir           = "${var.bin}/plugins"
    bind_addr            = "127.0.0.1"
    disable_update_check = true
    advertise {
      http = "127.0.0.1"
      rpc  = "127.0.0.1"
      serf = "127.0.0.1"
    }
    ports {
      http = ${var.ports[6]}
      rpc  = ${var.ports[7]}
      serf = ${var.ports[8]}
    }
    server {
      enabled          = true
      bootstrap_expect = 1
    }
    client {
      enabled           = true
      servers           = ["127.0.0.1:${var.ports[7]}"]
      network_interface = "lo"
      options = {
        "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
        "driver.allowlist"     = "joule"
      }
    }
    ${module.supplier.files["dc-1"]["/etc/nomad.d/joule.hcl"]}
  EOT
}

resource "terraform_data" "nomad" {
  triggers_replace = local.nomad_config
  input            = { process = local.process, dir = "${var.dir}/nomad" }
  depends_on       = [terraform_data.hostd]

  provisioner "local-exec" {
    command = <<-EOT
      set -e
      mkdir -p "$DIR"
      printf %s "$CONFIG" >"$DIR/agent.hcl"
      PATH="$BIN:$PATH" "$PROCESS" start "$DIR" nomad \
        "$BIN/joule" nomad-guard -config '${local.host}/hostd.hcl' -- "$NOMAD" agent -config "$DIR/agent.hcl"
      for try in $(seq 150); do
        if "$NOMAD" node status -address "$URL" -self -verbose 2>/dev/null | grep -Eq '^joule +true +true'; then exit 0; fi
        sleep 0.2
      done
      tail "$DIR/nomad.log"
      exit 1
    EOT
    environment = {
      PROCESS = local.process
      DIR     = "${var.dir}/nomad"
      BIN     = var.bin
      NOMAD   = var.nomad
      URL     = local.nomad
      CONFIG  = local.nomad_config
    }
  }
  # Nomad leaves the directories of ended tasks mounted.
  provisioner "local-exec" {
    when    = destroy
    command = <<-EOT
      set -e
      '${self.input.process}' stop '${self.input.dir}' nomad
      awk -v dir='${self.input.dir}/' 'index($2, dir) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount
    EOT
  }
}

output "try" {
  value = <<-EOT
    export JOULE_ADDR=http://127.0.0.1:${var.ports[0]} NOMAD_ADDR=${local.nomad}
    joule rate set 1.00
    joule deposit acme 10 --ref first
    nomad job run ${abspath(path.module)}/hello.nomad.hcl
    joule bill acme
  EOT
}
