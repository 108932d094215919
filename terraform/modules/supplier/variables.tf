variable "hosts" {
  description = "The supplier's machines by the names they are enrolled under."
  type = map(object({
    class = optional(string, "crowd")
  }))
  nullable = false

  validation {
    condition     = alltrue([for name in keys(var.hosts) : length(name) <= 64 && can(regex("^[A-Za-z0-9][A-Za-z0-9._-]*$", name))])
    error_message = "hosts: a name must be at most 64 letters, digits, dots, underscores and dashes, and begin with a letter or digit."
  }
  validation {
    condition     = alltrue([for h in values(var.hosts) : contains(["crowd", "datacenter"], h.class)])
    error_message = "hosts: class must be crowd or datacenter."
  }
}

variable "supplier" {
  description = "The supplier's name in the ledger."
  type        = string
  nullable    = false

  validation {
    condition     = can(regex("^[A-Za-z0-9][A-Za-z0-9._-]*$", var.supplier))
    error_message = "supplier: must be letters, digits, dots, underscores and dashes, and begin with a letter or digit."
  }
}

variable "servers" {
  description = "URLs of the settlement servers, all of them."
  type        = list(string)
  nullable    = false

  validation {
    condition     = length(var.servers) > 0 && length(distinct(var.servers)) == length(var.servers)
    error_message = "servers: must name at least one settlement server, and none twice."
  }
  validation {
    condition     = alltrue([for url in var.servers : can(regex("^https?://[^/\\s]+$", url))])
    error_message = "servers: each must be https://host:port."
  }
}

variable "ca_certificate" {
  description = "The certificate of the operator's authority (joule-ca.pem) as text. Without it the machines trust their system's authorities."
  type        = string
  default     = null

  validation {
    condition     = var.ca_certificate == null || can(regex("^\\s*-----BEGIN CERTIFICATE-----", var.ca_certificate))
    error_message = "ca_certificate: must be the text of a PEM certificate, such as file(\"joule-ca.pem\")."
  }
  validation {
    condition     = var.ca_certificate == null || !can(regex("PRIVATE KEY", var.ca_certificate))
    error_message = "ca_certificate: has a private key in it, which must never get here."
  }
}

variable "runtimes" {
  description = "OCI runtimes that tasks may run with: names or absolute paths. The first that works is the default."
  type        = list(string)
  default     = ["runc"]
  nullable    = false

  validation {
    condition     = length(var.runtimes) > 0 && alltrue([for r in var.runtimes : can(regex("^(/.*|[^/]+)$", r))])
    error_message = "runtimes: must name at least one, each by a name or an absolute path."
  }
}

variable "data_dir" {
  description = "Directory on the machines for the host key, tasks, unsent usage and images."
  type        = string
  default     = "/var/lib/joule"
  nullable    = false

  validation {
    condition     = can(regex("^/[A-Za-z0-9._/-]+$", var.data_dir)) && length(var.data_dir) <= 92
    error_message = "data_dir: must be an absolute path of at most 92 letters, digits, dots, underscores and dashes, since a socket is made in it."
  }
}

variable "config_dir" {
  description = "Directory on the machines for hostd.hcl. The package's units read /etc/joule."
  type        = string
  default     = "/etc/joule"
  nullable    = false

  validation {
    condition     = can(regex("^/[A-Za-z0-9._/-]+$", var.config_dir))
    error_message = "config_dir: must be an absolute path of letters, digits, dots, underscores and dashes."
  }
}

variable "nomad_config_dir" {
  description = "Directory of the Nomad client's configuration."
  type        = string
  default     = "/etc/nomad.d"
  nullable    = false

  validation {
    condition     = can(regex("^/[A-Za-z0-9._/-]+$", var.nomad_config_dir))
    error_message = "nomad_config_dir: must be an absolute path of letters, digits, dots, underscores and dashes."
  }
}

variable "more_config" {
  description = "More of hostd.hcl as text, such as its images, isolation and gpu blocks."
  type        = string
  default     = ""
  nullable    = false
}

variable "package" {
  description = "Where cloud-init gets joule's Debian package (make deb), and its SHA-256. Without it the machines' image has joule already."
  type = object({
    url    = string
    sha256 = string
  })
  default = null

  validation {
    condition     = var.package == null || can(regex("^https?://[A-Za-z0-9._~:/?&=%@+-]+$", var.package.url))
    error_message = "package: url must be one of http or https."
  }
  validation {
    condition     = var.package == null || can(regex("^[0-9a-f]{64}$", var.package.sha256))
    error_message = "package: sha256 must be 64 hexadecimal digits in lower case, as sha256sum prints them."
  }
}

variable "nomad_link" {
  description = "Connects each Nomad client through hostd and the settlement servers, so that hosts need no address or certificate of Nomad's servers."
  type        = bool
  default     = false
  nullable    = false
}
