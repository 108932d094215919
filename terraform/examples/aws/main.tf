# Three settlement servers on AWS, in a subnet that you have.
terraform {
  required_version = ">= 1.5"
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "subnet_id" {
  description = "The subnet of the servers. Its security group must let them reach each other's port 7434, and clients port 7433."
  type        = string
}

variable "subnet_cidr" {
  description = "Its range of addresses. The servers take the 11th to the 13th."
  type        = string
  default     = "10.0.0.0/24"
}

variable "ami" {
  description = "An image of Debian or Ubuntu with cloud-init."
  type        = string
}

variable "nomad" {
  description = "URL of your Nomad API."
  type        = string
}

variable "package" {
  description = "Where the machines get joule's Debian package (make deb), and its SHA-256."
  type        = object({ url = string, sha256 = string })
}

variable "availability_zone" {
  description = "That of the subnet."
  type        = string
}

variable "key_name" {
  description = "The key pair by which you log in."
  type        = string
}

variable "user" {
  description = "The image's login: admin for Debian, ubuntu for Ubuntu."
  type        = string
  default     = "admin"
}

variable "ssh" {
  description = "The command that logs in to the machines' private addresses, such as \"ssh -J bastion\"."
  type        = string
  default     = null
}

locals {
  addresses = { for i in range(3) : "s${i + 1}" => cidrhost(var.subnet_cidr, 11 + i) }
}

resource "aws_ebs_volume" "ledger" {
  for_each          = local.addresses
  availability_zone = var.availability_zone
  type              = "gp3"
  size              = 256
  encrypted         = true
  tags              = { Name = "joule-${each.key}-ledger" }

  lifecycle {
    prevent_destroy = true
  }
}

module "settlement" {
  source = "../../modules/settlement"
  servers = { for name, address in local.addresses : name => {
    address   = address
    data_disk = "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol${trimprefix(aws_ebs_volume.ledger[name].id, "vol-")}"
  } }
  nomad   = var.nomad
  package = var.package
}

resource "aws_instance" "server" {
  for_each      = local.addresses
  ami           = var.ami
  instance_type = "m7i.large"
  subnet_id     = var.subnet_id
  private_ip    = each.value
  key_name      = var.key_name
  user_data     = module.settlement.cloud_init[each.key]
  tags          = { Name = "joule-${each.key}" }

  # Terraform would restart or replace all machines at once. Settings come by the module update;
  # for anything else, replace one machine after the other with -replace.
  lifecycle {
    ignore_changes = all
  }
}

resource "aws_volume_attachment" "ledger" {
  for_each                       = local.addresses
  device_name                    = "/dev/sdf"
  volume_id                      = aws_ebs_volume.ledger[each.key].id
  instance_id                    = aws_instance.server[each.key].id
  stop_instance_before_detaching = true
}

module "update" {
  source     = "../../modules/update"
  scripts    = module.settlement.update
  logins     = { for name, address in local.addresses : name => "${var.user}@${address}" }
  ssh        = var.ssh
  depends_on = [aws_volume_attachment.ledger]
}

# Make these, and bring them and tokens.hcl to /etc/joule: the servers wait for them.
output "certificates" {
  value = { for name, c in module.settlement.certificates : name => c.command }
}
