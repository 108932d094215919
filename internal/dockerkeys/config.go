package dockerkeys

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A form is what every host wants of a key's value, or of each of its entries.
type form struct {
	pattern *regexp.Regexp
	remedy  string
}

func want(pattern, remedy string) form {
	return form{regexp.MustCompile(`(?s)^(` + pattern + `)$`), remedy}
}

var (
	absolute    = want(`/.*`, "must be an absolute path")
	size        = want(`(?i)[0-9]+ ?[bkmgt]?(i?b)?`, `must be a size such as "64m"`)
	notNegative = want(`[^-].*`, "must not be negative")
	duration    = want(`\+?([0-9.]+[a-zµ]+)+`, `must be a time such as "5m"`)
	localLog    = want(`json-file|local|journald|k8s-file|passthrough|nomad|none`, "logs go to Nomad: leave this out, or have another task of the group send /alloc/logs on")
	noDriver    = want(`local`, "hosts have no volume drivers: leave this out")
	noDevice    = want(`[^/].*|/dev/(null|zero|full|random|urandom|tty)`, `only GPUs are for rent: write device "nvidia/gpu" {} in resources`)
)

// forms is by a key's path, where "*" stands for any key of a map. The driver has the last word, and may want more.
var forms = map[string]form{
	"work_dir":           absolute,
	"image_pull_timeout": duration,
	"shm_size":           size,
	"log_keep":           size,
	"pids_limit":         notNegative,
	"disk_limit":         notNegative,
	"memory_hard_limit":  notNegative,
	"oom_score_adj":      want(`\d{1,3}|1000`, "must be from 0 to 1000"),
	"cpu_cfs_period":     want(`0|\d{4,6}|1000000`, "must be from 1000 to 1000000"),
	"auth.tls_verify":    want(`true|1`, "must be left out, since the supplier decides which registries need no TLS"),
	"logging.type":       localLog,
	"logging.driver":     localLog,
	"devices":            noDevice,
	"devices.host_path":  noDevice,
	"storage_opt.*":      want(`size`, `must be { size = "20G" }`),
	"storage_opt.size":   size,

	"network_mode": want(`none|host|bridge|default|private|slirp4netns|pasta|task:.*`, "hosts have no named networks: put the tasks that speak to each other into one group, and leave it out"),
	"hostname":     want(`[\w.-]{1,63}`, "must have at most 63 letters, digits, dots and dashes"),
	"extra_hosts":  want(`[^:\s#]+:[0-9a-fA-F.:]+`, `must be a name and an address, such as "db:10.0.0.7"`),
	"sysctl.*": want(`kernel\.(msg|shm|sem).*|fs\.mqueue\..*|net\.core\.somaxconn|net\.ipv4\.(tcp_|ip_local_|ip_unprivileged_port_start|ping_group_range).*`,
		"isn't a task's own, or could open the host's networks: leave it out"),

	"volumes":       want(`[^:]+:/.*`, `must be "local/path:/path/in/task"`),
	"tmpfs":         absolute,
	"volume_driver": noDriver,
	"mount.type":    want(`bind|volume|tmpfs|model`, `must be "bind", "volume", "tmpfs" or "model"`),
	"mount.target":  absolute,

	"mount.volume_options.driver_config.name":      noDriver,
	"mount.volume_options.driver_config.options.*": want(``, noDriver.remedy),

	"pool.active":      want(`[1-9]\d?|1\d\d|2[0-4]\d|25[0-6]`, "must be from 1 to 256"),
	"pool.ready_http":  want(`(?i)http://(localhost|127\.|\[).*`, `must be an address of the task itself, such as "http://127.0.0.1:8080/healthz"`),
	"pool.ready_file":  absolute,
	"pool.report_dir":  absolute,
	"pool.fence":       want(`continue|strict`, `must be "continue" or "strict"`),
	"pool.standby":     want(`frozen|running`, `must be "frozen" or "running"`),
	"service.port":     want(`[1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5]`, "must be from 1 to 65535"),
	"service.protocol": want(`http|tcp`, `must be "http" or "tcp"`),
	"service.retry":    want(`safe|all|never`, `must be "safe", "all" or "never"`),
}

// needs names, for a key, the key without which it fails.
var needs = map[string]string{
	"auth": "image", "entrypoint": "image", "force_pull": "image", "group_add": "image", "image_pull_timeout": "image", "init": "image",
	"load": "image", "mount": "image", "mounts": "image", "readonly_rootfs": "image", "volumes": "image", "service": "pool",
	"pool": "pool.active", "service.*": "service.port", "auth.username": "auth.password", "auth.password": "auth.username",
}

// A Value is a string, number or boolean in a config.
type Value struct {
	Path string // such as "mount.target"
	Text string
}

// CheckConfig returns the first fault with which a task's config, as JSON decodes it, would fail on every host.
// Otherwise it returns all values that are set. It passes those with variables, which only a host can fill in.
func CheckConfig(config map[string]any) ([]Value, error) {
	var values []Value
	if err := collect("", config, Key{Block, Config}, &values); err != nil {
		return nil, err
	}
	isSet := map[string]bool{}
	for _, v := range values {
		f, hasForm := forms[strings.Replace(v.Path, "mounts.", "mount.", 1)]
		if hasForm && !strings.Contains(v.Text, "${") && !f.pattern.MatchString(v.Text) {
			return nil, fmt.Errorf("%s: %s (got %.100q)", strings.TrimSuffix(v.Path, ".*"), f.remedy, v.Text)
		}
		outer, _, _ := strings.Cut(v.Path, ".")
		if v.Text != "false" || Config[v.Path].Type != "bool" {
			isSet[v.Path], isSet[outer], isSet[outer+".*"] = true, true, true
		}
	}
	if !isSet["image"] && !isSet["command"] {
		return nil, errors.New("image: is missing: name the task's image")
	}
	for _, path := range slices.Sorted(maps.Keys(needs)) {
		if isSet[path] && !isSet[needs[path]] {
			return nil, fmt.Errorf("%s: needs %s too", strings.TrimSuffix(path, ".*"), needs[path])
		}
	}
	return values, nil
}

// collect checks that a value has its key's type, and appends its parts to values.
func collect(path string, value any, key Key, values *[]Value) error {
	isPlain := key.Type == "string" || key.Type == "number" || key.Type == "bool"
	switch value := value.(type) {
	case nil:
		return nil
	case []any:
		if isPlain || key.Type == Block && len(value) > 1 {
			return fmt.Errorf("%s: must be one %s (got a list of %d)", path, key.Type, len(value))
		}
		if key.Type == "list(string)" {
			key.Type = "string"
		}
		for _, entry := range value {
			if err := collect(path, entry, key, values); err != nil {
				return err
			}
		}
		return nil
	case map[string]any:
		if isPlain || key.Type == "list(string)" {
			return fmt.Errorf("%s: must be a %s (got a block)", path, key.Type)
		}
		return collectBlock(path, value, key, values)
	}
	text := fmt.Sprint(value)
	if number, isNumber := value.(float64); isNumber {
		text = strconv.FormatFloat(number, 'f', -1, 64)
	}
	if !strings.Contains(text, "${") && !converts(text, key.Type) {
		return fmt.Errorf("%s: must be a %s (got %.100q)", path, key.Type, text)
	}
	if text != "" {
		*values = append(*values, Value{path, text})
	}
	return nil
}

func collectBlock(path string, block map[string]any, key Key, values *[]Value) error {
	for _, name := range slices.Sorted(maps.Keys(block)) {
		inner, known := key.Keys[name]
		innerPath := strings.TrimPrefix(fmt.Sprintf("%.200s.%.64s", path, name), ".")
		if key.Keys == nil {
			inner = Key{Type: "any"}
			*values = append(*values, Value{path + ".*", name})
		} else if !known {
			return fmt.Errorf("%s: the driver has no such key: see docs/reference/job-config.md", innerPath)
		}
		if err := collect(innerPath, block[name], inner, values); err != nil {
			return err
		}
	}
	return nil
}

// converts reports whether HCL takes a single value for a type.
func converts(text, kind string) bool {
	switch kind {
	case "number":
		_, err := strconv.ParseFloat(text, 64)
		return err == nil
	case "bool":
		return slices.Contains([]string{"true", "false", "1", "0"}, text)
	}
	return kind == "string" || kind == "any"
}
