# Three settlement servers on machines of any kind that root can log in to by SSH,
# with joule installed. Beforehand, beside this file: joule tls ca create, then each
# command of the output "certificates", and joule operator token create --file tokens.hcl.
terraform {
  required_version = ">= 1.5"
}

variable "servers" {
  description = "IP addresses of the machines by the servers' names."
  type        = map(string)
}

variable "nomad" {
  description = "URL of your Nomad API."
  type        = string
}

module "settlement" {
  source  = "../../modules/settlement"
  servers = { for name, address in var.servers : name => { address = address } }
  nomad   = var.nomad
}

resource "terraform_data" "server" {
  for_each         = var.servers
  triggers_replace = each.value

  connection {
    host = each.value
    user = "root"
  }

  provisioner "remote-exec" {
    inline = ["set -e; umask 077; mkdir -p /etc/joule"]
  }
  # By source: neither keys nor tokens get into the state.
  provisioner "file" {
    source      = "${path.root}/joule-ca.pem"
    destination = "/etc/joule/joule-ca.pem"
  }
  provisioner "file" {
    source      = "${path.root}/${each.key}.pem"
    destination = "/etc/joule/${each.key}.pem"
  }
  provisioner "file" {
    source      = "${path.root}/${each.key}-key.pem"
    destination = "/etc/joule/${each.key}-key.pem"
  }
  provisioner "file" {
    source      = "${path.root}/tokens.hcl"
    destination = "/etc/joule/tokens.hcl"
  }
  provisioner "remote-exec" {
    inline = ["chmod 600 /etc/joule/${each.key}-key.pem /etc/joule/tokens.hcl"]
  }
}

module "update" {
  source     = "../../modules/update"
  scripts    = module.settlement.update
  logins     = { for name, address in var.servers : name => "root@${address}" }
  depends_on = [terraform_data.server]
}

output "certificates" {
  value = { for name, c in module.settlement.certificates : name => c.command }
}

output "urls" {
  value = module.settlement.urls
}
