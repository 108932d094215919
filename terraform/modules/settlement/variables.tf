variable "servers" {
  description = "The servers of the cluster by name. address: the IP address that each listens on and the others dial. public_name: the name or address by which clients reach it, if that is another. data_dir: where it keeps the ledger. data_disk: the device that is mounted there."
  type = map(object({
    address     = string
    public_name = optional(string)
    api_port    = optional(number, 7433)
    raft_port   = optional(number, 7434)
    data_dir    = optional(string, "/var/lib/joule-server")
    data_disk   = optional(string)
  }))
  nullable = false

  validation {
    condition     = contains([1, 3, 5, 7], length(var.servers))
    error_message = "servers: want 1, 3, 5 or 7 of them, since an even number survives no more losses than one less."
  }
  validation {
    condition     = alltrue([for name in keys(var.servers) : can(regex("^[A-Za-z0-9][A-Za-z0-9.-]*$", name))])
    error_message = "servers: a name must be letters, digits, dots and dashes, and begin with a letter or digit."
  }
  validation {
    condition     = alltrue([for s in values(var.servers) : can(cidrhost("${s.address}/${strcontains(s.address, ":") ? 128 : 32}", 0))])
    error_message = "servers: each address must be an IP address, such as 10.0.0.1, without a port."
  }
  validation {
    condition     = alltrue([for s in values(var.servers) : s.public_name == null || can(regex("^[A-Za-z0-9.:-]+$", s.public_name))])
    error_message = "servers: a public_name must be a host name or an IP address, without https:// and port."
  }
  validation {
    condition     = alltrue([for p in flatten([for s in values(var.servers) : [s.api_port, s.raft_port]]) : p >= 1 && p <= 65535 && floor(p) == p])
    error_message = "servers: api_port and raft_port must be whole numbers from 1 to 65535."
  }
  validation {
    condition     = alltrue([for s in values(var.servers) : can(regex("^/[A-Za-z0-9._/-]+$", s.data_dir))])
    error_message = "servers: data_dir must be an absolute path of letters, digits, dots, underscores and dashes."
  }
  validation {
    condition     = alltrue([for s in values(var.servers) : s.data_disk == null || can(regex("^/[A-Za-z0-9._:/-]+$", s.data_disk))])
    error_message = "servers: data_disk must be the path of a device, such as /dev/disk/by-id/NAME."
  }
  validation {
    condition     = length(distinct(flatten([for s in values(var.servers) : ["${s.address} ${s.api_port}", "${s.address} ${s.raft_port}"]]))) == 2 * length(var.servers)
    error_message = "servers: two of them, or the API and Raft of one, have the same address and port."
  }
}

variable "nomad" {
  description = "URL of the Nomad API whose allocations leases are checked against."
  type        = string
  default     = "http://127.0.0.1:4646"
  nullable    = false

  validation {
    condition     = can(regex("^https?://[^/\\s]+/?$", var.nomad))
    error_message = "nomad: want http://host:port or https://host:port."
  }
}

variable "nomad_token_file" {
  description = "Path on the servers of a file (mode 0600) with a management token for Nomad. The file is yours to bring there."
  type        = string
  default     = null

  validation {
    condition     = var.nomad_token_file == null || can(regex("^/", var.nomad_token_file))
    error_message = "nomad_token_file: must be an absolute path."
  }
}

variable "config_dir" {
  description = "Directory on the servers for server.hcl, certificates and tokens."
  type        = string
  default     = "/etc/joule"
  nullable    = false

  validation {
    condition     = can(regex("^/[A-Za-z0-9._/-]+$", var.config_dir))
    error_message = "config_dir: must be an absolute path of letters, digits, dots, underscores and dashes."
  }
}

variable "more_config" {
  description = "More of server.hcl as text, such as its rate, failover, fines and limits blocks."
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

variable "ready_timeout" {
  description = "Seconds that an update waits for a server to be ready."
  type        = number
  default     = 300
  nullable    = false

  validation {
    condition     = var.ready_timeout >= 1 && floor(var.ready_timeout) == var.ready_timeout
    error_message = "ready_timeout: want a whole number of seconds, 1 or more."
  }
}

variable "nomad_servers" {
  description = "Runs a private Nomad server beside each settlement server, in place of the Nomad that the variable nomad names. program: Nomad on the servers; the package joule-server has the default."
  type = object({
    program = optional(string, "/usr/lib/joule/nomad")
  })
  default = null

  validation {
    condition     = var.nomad_servers == null || can(regex("^/[A-Za-z0-9._/-]+$", var.nomad_servers.program))
    error_message = "nomad_servers: program must be an absolute path of letters, digits, dots, underscores and dashes."
  }
}
