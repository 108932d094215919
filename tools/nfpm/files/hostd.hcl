# The configuration of this machine as a supplier's host.
#   joule hostd -config /etc/joule/hostd.hcl --check    validates it
#   joule doctor                                        examines the machine, says what is left to do
#   systemctl restart joule-hostd                       applies it; tasks run on

# Where the host key, tasks and unsent usage records are kept. It must survive
# a power cut: no tmpfs. Back up host.key.
data_dir = "/var/lib/joule"

# The settlement servers, all of them: the operator names them.
servers = [
  # "https://s1.example:7433",
  # "https://s2.example:7433",
  # "https://s3.example:7433",
]

# The certificate of the operator's CA. Without it the system's CAs are trusted.
# ca_file = "/etc/joule/ca.pem"

# The name that this host is enrolled under; the hostname unless it is set.
# host = "dc-1"

# "crowd" or "datacenter", as it was enrolled.
class = "crowd"

# OCI runtimes that tasks may be run with: names on PATH or absolute paths. The
# first that works is the default.
runtimes = ["runc"]

# Lets tasks without an image run programs of this machine, read-only. Leave it
# off unless you trust every customer.
allow_host_root = false

# Puts tasks whose group has no network of its own (mode = "bridge") on this
# machine's. They reach what listens on its loopback, Nomad's API too. Leave it off
# unless you trust every customer: such tasks have no network then.
allow_host_network = false

# How often usage is recorded. A host that dies is paid up to about this moment.
# checkpoint = "2s"

# Where the plugin and `joule task` reach hostd, and the program that holds a task.
# socket = "/var/lib/joule/hostd.sock"
# shim   = "/usr/bin/joule-shim"            # beside joule unless it is set

# What you sell of this machine; the rest stays yours. Run `joule join` again after a change.
# sell {
#   cores  = 12              # as nproc counts them; all unless it is set
#   memory = "48GiB"         # all but an eighth (512 MiB to 8 GiB) unless it is set
#   gpus   = []              # UUIDs as nvidia-smi -L prints them; [] is none; all unless it is set
#   when   = "20:00-08:00"   # by this machine's clock; all day unless it is set
# }

# Where tasks' images may come from, and what they may take of the disk.
images {
  # cache_dir   = "/var/lib/joule/images"   # a disk that overlayfs can write to
  # cache_limit = "20GiB"                   # the least recently used go first
  # registries  = ["*"]                     # "*" is every public one; others by host[:port]
  # insecure_registries = []                # those that are spoken to without TLS
  # auth_file   = "/etc/joule/registries.json" # in Docker's format, mode 0600
  # local_dirs  = []                        # for oci:/... and docker-archive:/... images
}

# What keeps tasks from this machine and from each other.
isolation {
  # "required": without it, nothing runs; "auto": used where this machine has it, and
  # where it hasn't, customers' tasks are kept from this machine less well.
  # user_namespace = "required"
  # seccomp        = "required"
  # cap_allow      = ["chown", "net_raw"]   # what cap_add may name; Nomad's own list unless it is set
  # pids_max       = 4096                   # processes and threads of a task
  # disk_max       = "50GiB"                # what a task may hold of this machine's disk; one that holds more is stopped
  # cpu_hard_limit = false                  # true: no task uses more CPU than it asked for
  # What a group with a network of its own (mode = "bridge") may reach beside the public
  # internet. This machine, the networks it is on and private ones are closed to it, but
  # for answers and this machine's DNS servers. "*" opens all of them.
  # allow_networks = []                     # or ["192.168.1.0/24"]
  # allow_paths    = []                     # of this machine, that jobs may mount by name: ["/srv/media"]
}

# NVIDIA GPUs. Without this block they are looked for where NVIDIA's driver is loaded.
# gpu {
#   probe         = "/usr/bin/joule-gpu-probe" # beside joule unless it is set
#   library       = ""                         # NVIDIA's management library; "" is the system's
#   cdi_dirs      = ["/etc/cdi", "/var/run/cdi"] # where nvidia-ctk cdi generate writes its specs
#   required      = false                      # true: no task at all while the GPUs have a problem
#   allow_devices = false                      # true: jobs may name GPUs themselves, past Nomad's device plugin
#   exclude       = []                         # UUIDs of cards that you don't sell, as nvidia-smi -L prints them
# }
