package plugin

import (
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/settlement/dimension"
)

// taskConfigSpec is the config block of a customer's task: our own keys, and those of
// Nomad's docker and podman drivers in the forms that they take there.
func taskConfigSpec() *nomadpb.Spec {
	keys := map[string]*nomadpb.Spec{
		"ulimit":    nomadplugin.Map("ulimit", "string"),
		"max_price": nomadplugin.Block("max_price", attrsOf(map[string][]string{"string": dimension.Names()})),
		"pool": nomadplugin.Block("pool", attrsOf(map[string][]string{
			"number": {"active"}, "string": {"ready_http", "ready_file", "ready_log", "fence", "on_promote", "restart_after", "standby", "report_dir"}})),
		"service": nomadplugin.Block("service", attrsOf(map[string][]string{
			"number": {"port", "max_concurrency", "max_websockets"}, "list(string)": {"names"}, "string": {"retry", "wait", "protocol"}, "bool": {"affinity", "passthrough", "private", "require_key"}})),
		"auth": nomadplugin.Block("auth", attrsOf(map[string][]string{
			"string": {"username", "password", "email", "server_address"}, "bool": {"tls_verify"}})),
		"healthchecks": nomadplugin.Block("healthchecks", attrsOf(map[string][]string{"bool": {"disable"}})),
		"logging": nomadplugin.Block("logging", attrsOf(map[string][]string{
			"string": {"type", "driver"}, "any": {"config", "options"}})),
		"mount":       nomadplugin.Blocks("mount", mountSpec()),
		"mounts":      nomadplugin.Blocks("mounts", mountSpec()),
		"storage_opt": nomadplugin.Map("storage_opt", "string"),
	}
	for kind, names := range map[string][]string{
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
		"any":               {"devices", "entrypoint"}, // see stringList
	} {
		for _, name := range names {
			keys[name] = nomadplugin.Attr(name, kind)
		}
	}
	return nomadplugin.Fields(keys)
}

// attrsOf is an object of attributes, by their type.
func attrsOf(byType map[string][]string) *nomadpb.Spec {
	out := map[string]*nomadpb.Spec{}
	for kind, names := range byType {
		for _, name := range names {
			out[name] = nomadplugin.Attr(name, kind)
		}
	}
	return nomadplugin.Fields(out)
}

func mountSpec() *nomadpb.Spec {
	block := func(name string, byType map[string][]string) *nomadpb.Spec {
		return nomadplugin.Block(name, attrsOf(byType))
	}
	return nomadplugin.Fields(map[string]*nomadpb.Spec{
		"type":          nomadplugin.Attr("type", "string"),
		"target":        nomadplugin.Attr("target", "string"),
		"source":        nomadplugin.Attr("source", "string"),
		"readonly":      nomadplugin.Attr("readonly", "bool"),
		"include":       nomadplugin.Attr("include", "list(string)"),
		"endpoint":      nomadplugin.Attr("endpoint", "string"),
		"auth_secret":   nomadplugin.Attr("auth_secret", "string"),
		"bind_options":  block("bind_options", map[string][]string{"string": {"propagation"}}),
		"tmpfs_options": block("tmpfs_options", map[string][]string{"number": {"size", "mode"}}),
		"volume_options": nomadplugin.Block("volume_options", nomadplugin.Fields(map[string]*nomadpb.Spec{
			"no_copy":       nomadplugin.Attr("no_copy", "bool"),
			"labels":        nomadplugin.Attr("labels", "any"),
			"driver_config": block("driver_config", map[string][]string{"string": {"name"}, "any": {"options"}}),
		})),
	})
}
