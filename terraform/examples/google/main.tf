# A supplier's machines on Google Cloud, in a subnetwork that you have.
terraform {
  required_version = ">= 1.5"
  required_providers {
    google = { source = "hashicorp/google" }
  }
}

variable "hosts" {
  description = "Names of the machines."
  type        = set(string)
}

variable "zone" {
  type    = string
  default = "europe-west4-a"
}

variable "subnetwork" {
  type = string
}

variable "image" {
  description = "An image of Debian or Ubuntu with cloud-init and a Nomad client."
  type        = string
}

variable "supplier" {
  description = "The supplier's name in the ledger."
  type        = string
}

variable "servers" {
  description = "URLs of the settlement servers."
  type        = list(string)
}

variable "package" {
  description = "Where the machines get joule's Debian package (make deb), and its SHA-256."
  type        = object({ url = string, sha256 = string })
}

variable "ssh" {
  description = "The command that logs in to a machine by its name, such as \"ssh -J bastion\"."
  type        = string
  default     = null
}

module "supplier" {
  source   = "../../modules/supplier"
  hosts    = { for name in var.hosts : name => { class = "datacenter" } }
  supplier = var.supplier
  servers  = var.servers
  package  = var.package
}

resource "google_compute_instance" "host" {
  for_each     = module.supplier.cloud_init
  name         = each.key
  machine_type = "n2-standard-8"
  zone         = var.zone
  metadata     = { user-data = each.value }

  boot_disk {
    initialize_params {
      image = var.image
      size  = 100
    }
  }
  network_interface {
    subnetwork = var.subnetwork
  }

  # A machine that is replaced loses its host key. Settings come by the module update.
  lifecycle {
    ignore_changes = all
  }
}

module "update" {
  source     = "../../modules/update"
  scripts    = module.supplier.update
  logins     = { for name in var.hosts : name => name }
  ssh        = var.ssh
  depends_on = [google_compute_instance.host]
}

# joule host key prints a machine's key, on the machine.
output "enroll" {
  value = module.supplier.enroll
}
