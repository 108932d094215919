package taskconfig

import "github.com/joulecloud/joule/settlement/dimension"

// A Key is a key of a task's config.
type Key struct {
	Type string         // an HCL type, or one of the kinds of block
	Keys map[string]Key // of a Block or Blocks
}

// The kinds of block.
const (
	Block  = "block"
	Blocks = "blocks" // it may be repeated
	Map    = "map"    // it has any keys, with strings
)

// Schema has the keys of a task's config: our own, and those of Nomad's docker and podman drivers in the forms that they take there.
var Schema = keys(byType{
	"string": {
		"image", "image_pull_timeout", "command", "runtime", "network_mode", "work_dir", "budget", "auth_secret", "log_keep",
		"apparmor_profile", "arch", "cgroupns", "cpuset_cpus", "hostname", "init_path", "ipc_mode", "ipv4_address", "ipv6_address", "isolation",
		"load", "mac_address", "memory_reservation", "memory_swap", "os", "pid_mode", "shm_size", "socket", "static_mac", "userns", "userns_mode",
		"uts_mode", "variant", "volume_driver", "working_dir",
	},
	"bool": {
		"readonly_rootfs", "cpu_hard_limit",
		"advertise_ipv6_address", "auth_soft_fail", "force_pull", "init", "interactive", "privileged", "tty",
	},
	"number": {
		"pids_limit", "disk_limit",
		"container_exists_attempts", "cpu_cfs_period", "memory_hard_limit", "memory_swappiness", "oom_score_adj",
	},
	"list(string)": {
		"args", "cap_add", "cap_drop", "reach", "secrets",
		"dns", "dns_options", "dns_search_domains", "dns_servers", "extra_hosts", "group_add", "network_aliases", "ports", "security_opt",
		"selinux_opts", "static_ips", "tmpfs", "volumes",
	},
	"list(map(string))": {"labels", "sysctl"},
	"list(map(number))": {"port_map"},
	"any":               {"devices", "entrypoint"}, // a string, a list, or blocks
	Map:                 {"ulimit", "storage_opt"},
}, map[string]Key{
	"max_price": block(byType{"string": dimension.Names()}),
	"pool": block(byType{
		"number": {"active"}, "string": {"ready_http", "ready_file", "ready_log", "fence", "on_promote", "restart_after", "standby", "report_dir"}}),
	"service": block(byType{
		"number": {"port", "max_concurrency", "max_websockets"}, "list(string)": {"names"}, "string": {"retry", "wait", "protocol"},
		"bool": {"affinity", "passthrough", "private", "require_key"}}),
	"auth":         block(byType{"string": {"username", "password", "email", "server_address"}, "bool": {"tls_verify"}}),
	"healthchecks": block(byType{"bool": {"disable"}}),
	"logging":      block(byType{"string": {"type", "driver"}, "any": {"config", "options"}}),
	"mount":        mount,
	"mounts":       mount,
})

var mount = Key{Blocks, keys(byType{
	"string": {"type", "target", "source", "endpoint", "auth_secret"}, "bool": {"readonly"}, "list(string)": {"include"},
}, map[string]Key{
	"bind_options":  block(byType{"string": {"propagation"}}),
	"tmpfs_options": block(byType{"number": {"size", "mode"}}),
	"volume_options": {Block, keys(byType{"bool": {"no_copy"}, "any": {"labels"}}, map[string]Key{
		"driver_config": block(byType{"string": {"name"}, "any": {"options"}}),
	})},
})}

type byType map[string][]string

func block(attributes byType) Key { return Key{Block, keys(attributes, map[string]Key{})} }

// keys adds attributes to blocks.
func keys(attributes byType, blocks map[string]Key) map[string]Key {
	for kind, names := range attributes {
		for _, name := range names {
			blocks[name] = Key{Type: kind}
		}
	}
	return blocks
}
