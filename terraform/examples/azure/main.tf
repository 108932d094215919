# Three settlement servers on Azure, in a resource group and a subnet that you have.
terraform {
  required_version = ">= 1.5"
  required_providers {
    azurerm = { source = "hashicorp/azurerm" }
  }
}

provider "azurerm" {
  features {}
}

variable "resource_group" {
  type = string
}

variable "location" {
  type = string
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

variable "ssh_public_key" {
  type = string
}

variable "nomad" {
  description = "URL of your Nomad API."
  type        = string
}

variable "package" {
  description = "Where the machines get joule's Debian package (make deb), and its SHA-256."
  type        = object({ url = string, sha256 = string })
}

variable "ssh" {
  description = "The command that logs in to the machines' private addresses, such as \"ssh -J bastion\"."
  type        = string
  default     = null
}

locals {
  addresses = { for i in range(3) : "s${i + 1}" => cidrhost(var.subnet_cidr, 11 + i) }
}

module "settlement" {
  source  = "../../modules/settlement"
  servers = { for name, address in local.addresses : name => { address = address, data_disk = "/dev/disk/azure/scsi1/lun0" } }
  nomad   = var.nomad
  package = var.package
}

resource "azurerm_network_interface" "server" {
  for_each            = local.addresses
  name                = "joule-${each.key}"
  resource_group_name = var.resource_group
  location            = var.location

  ip_configuration {
    name                          = "internal"
    subnet_id                     = var.subnet_id
    private_ip_address_allocation = "Static"
    private_ip_address            = each.value
  }
}

resource "azurerm_linux_virtual_machine" "server" {
  for_each              = module.settlement.cloud_init
  name                  = "joule-${each.key}"
  resource_group_name   = var.resource_group
  location              = var.location
  size                  = "Standard_D2s_v5"
  admin_username        = "joule"
  network_interface_ids = [azurerm_network_interface.server[each.key].id]
  custom_data           = base64encode(each.value)

  admin_ssh_key {
    username   = "joule"
    public_key = var.ssh_public_key
  }
  os_disk {
    caching              = "ReadWrite"
    storage_account_type = "Premium_LRS"
  }
  source_image_reference {
    publisher = "Debian"
    offer     = "debian-12"
    sku       = "12-gen2"
    version   = "latest"
  }

  # Terraform would restart or replace all machines at once. Settings come by the module update;
  # for anything else, replace one machine after the other with -replace.
  lifecycle {
    ignore_changes = all
  }
}

resource "azurerm_managed_disk" "ledger" {
  for_each             = local.addresses
  name                 = "joule-${each.key}-ledger"
  resource_group_name  = var.resource_group
  location             = var.location
  storage_account_type = "Premium_LRS"
  create_option        = "Empty"
  disk_size_gb         = 256

  lifecycle {
    prevent_destroy = true
  }
}

resource "azurerm_virtual_machine_data_disk_attachment" "ledger" {
  for_each           = local.addresses
  managed_disk_id    = azurerm_managed_disk.ledger[each.key].id
  virtual_machine_id = azurerm_linux_virtual_machine.server[each.key].id
  lun                = 0
  caching            = "None"
}

module "update" {
  source     = "../../modules/update"
  scripts    = module.settlement.update
  logins     = { for name, address in local.addresses : name => "joule@${address}" }
  ssh        = var.ssh
  depends_on = [azurerm_virtual_machine_data_disk_attachment.ledger]
}

# Make these, and bring them and tokens.hcl to /etc/joule: the servers wait for them.
output "certificates" {
  value = { for name, c in module.settlement.certificates : name => c.command }
}
