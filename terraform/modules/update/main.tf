# cloud-init runs once in a machine's life. This module brings later changes to the machines by
# SSH, one after the other, and stops at the first that fails.

variable "scripts" {
  description = "What each machine runs as root, by its name: the output update of the modules settlement and supplier."
  type        = map(string)
  nullable    = false
}

variable "logins" {
  description = "user@address of each machine, by its name. A user other than root needs sudo without a password."
  type        = map(string)
  nullable    = false

  validation {
    condition     = alltrue([for login in values(var.logins) : can(regex("^[A-Za-z0-9_][A-Za-z0-9@.:_-]*$", login))])
    error_message = "logins: want user@address, such as admin@10.0.0.11."
  }
}

variable "ssh" {
  description = "The command that logs in, with options such as -J for a jump host."
  type        = string
  default     = "ssh -o BatchMode=yes -o ConnectTimeout=10 -o StrictHostKeyChecking=accept-new"
  nullable    = false
}

# One resource for all machines: Terraform would run several side by side.
resource "terraform_data" "update" {
  triggers_replace = { for name, script in var.scripts : name => sha256(script) }

  provisioner "local-exec" {
    command = "sh '${path.module}/update.sh'"
    environment = merge({ SSH = var.ssh, MACHINES = length(var.scripts) }, [for i, name in keys(var.scripts) : {
      "LOGIN_${i}"  = var.logins[name]
      "SCRIPT_${i}" = var.scripts[name]
    }]...)
  }
}
