output "files" {
  description = "Each host's files: their contents by path. None is secret."
  value       = local.files
}

output "cloud_init" {
  description = "Each host's user data for cloud-init: writes the files, installs the package if there is one, and starts joule-hostd."
  value       = local.cloud_init
}

output "update" {
  description = "Each host's script for the module update, which brings a changed setting or package to machines that run."
  value       = local.update
}

output "enroll" {
  description = "The command with which an operator takes each host in. HOST.pub is what joule host key prints on the machine."
  value = { for name, h in var.hosts : name =>
    "joule host enroll ${name} --supplier ${var.supplier} --class ${h.class} --public-key @${name}.pub"
  }
}
