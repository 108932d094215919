output "files" {
  description = "Each server's files: their contents by path. None is secret."
  value       = local.files
}

output "cloud_init" {
  description = "Each server's user data for cloud-init: writes the files, installs the package if there is one, and starts joule-server."
  value       = local.cloud_init
}

output "update" {
  description = "Each server's script for the module update, which brings a changed setting or package to machines that run."
  value       = local.update
}

output "urls" {
  description = "Where clients and hosts reach each server."
  value       = local.urls
}

output "certificates" {
  description = "Each server's certificate: the paths where it looks for the files, and the command that makes them. Keys never pass through Terraform, whose state would keep them. Empty on loopback."
  value       = local.tls ? local.certificates : {}
}
