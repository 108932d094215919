package plugin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// parsed is a task whose config block is as in a job file.
func parsed(t *testing.T, config string) (*nomadpb.TaskConfig, taskconfig.Config) {
	t.Helper()
	var tc taskconfig.Config
	agenttest.Parse(t, taskConfigSpec(), config, &tc)
	cfg := agenttest.Task(t, "sleep", &tc)
	cfg.AllocDir = "/n/a"
	return cfg, tc
}

// A config block of the docker or podman driver asks hostd for what it means there.
func TestPeersKeys(t *testing.T) {
	cfg, _ := parsed(t, `
		image      = "r.example/app:1"
		entrypoint = "/e"
		volumes    = ["local/app.conf:/etc/app.conf:ro", "data:/data", "/local/x:/x:z", "../alloc/y:/y", "/srv/media:/media:ro,rslave"]
		mount {
			type     = "bind"
			source   = "secrets/token"
			target   = "/etc/token"
			readonly = true
			bind_options {
				propagation = "rshared"
			}
		}
		mount {
			type   = "tmpfs"
			target = "/run/x"
			tmpfs_options {
				size = 1000
				mode = 448
			}
		}
		tmpfs             = ["/tmp", "/var/cache:size=64m,mode=0755,noexec"]
		shm_size          = 134217728
		interactive       = true
		tty               = true
		init              = true
		group_add         = ["video", "44"]
		oom_score_adj     = 100
		cpu_cfs_period    = 50000
		force_pull        = true
		auth_soft_fail    = true
		memory_hard_limit = 64
		hostname          = "db-1"
		working_dir       = "/w"
		security_opt      = ["no-new-privileges", "apparmor=unconfined"]
		devices           = ["/dev/null"]
		ipc_mode          = "private"
		labels {
			app = "web"
		}
		sysctl = [{ "kernel.shmmni" = "1" }]
		storage_opt {
			size = "40G"
		}
		auth {
			username       = "ada"
			password       = "secret"
			server_address = "r.example"
		}
		logging {
			type = "journald"
			config {
				tag = "x"
			}
		}`)
	cfg.StdoutPath = "/n/o"
	got, err := startRequest(cfg)
	if err != nil {
		t.Fatal(err)
	}
	want := hostapi.JobKeys{
		Volumes: []hostapi.Volume{
			{HostPath: "/n/a/sleep/local/app.conf", TaskPath: "/etc/app.conf", ReadOnly: true, Make: true}, {HostPath: "/n/a/sleep/data", TaskPath: "/data", Make: true},
			{HostPath: "/n/a/sleep/local/x", TaskPath: "/x", Make: true}, {HostPath: "/n/a/alloc/y", TaskPath: "/y", Make: true},
			{HostPath: "/srv/media", TaskPath: "/media", ReadOnly: true, Make: true},
			{HostPath: "/n/a/sleep/secrets/token", TaskPath: "/etc/token", ReadOnly: true},
		},
		Tmpfs:    []hostapi.Tmpfs{{TaskPath: "/tmp"}, {TaskPath: "/var/cache", Bytes: 64 << 20, Mode: 0o755}, {TaskPath: "/run/x", Bytes: 1000, Mode: 0o700}},
		ShmBytes: 128 << 20, Groups: []string{"video", "44"}, Labels: map[string]string{"app": "web"}, Sysctls: map[string]string{"kernel.shmmni": "1"},
		Init: true, Stdin: true, Terminal: true, OOMScoreAdj: 100, CPUPeriodUs: 50000, ForcePull: true,
		Login: &hostapi.Login{Username: "ada", Password: "secret", Server: "r.example", Optional: true},
	}
	if diff := cmp.Diff(want, got.JobKeys, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("keys (-want +got):\n%s", diff)
	}
	if got.WorkDir != "/w" || got.Hostname != "db-1" || got.MemoryMax != 64 || got.DiskLimit != 40<<10 || got.StdoutPath != "/n/o" ||
		len(got.Entrypoint) != 1 || got.Entrypoint[0] != "/e" || got.DevicesNamed {
		t.Errorf("got %+v", got)
	}
}

// A volume of Docker's own kind is the group's, and the job is told how long it lasts.
func TestDockerVolumes(t *testing.T) {
	cfg, tc := parsed(t, `image = "app:1"
		mount {
			type   = "volume"
			source = "grafana"
			target = "/var/lib/grafana"
		}
		mounts = [{
			source         = "empty"
			target         = "/empty"
			volume_options = { no_copy = true }
		}]`)
	got, err := startRequest(cfg)
	want := []hostapi.Volume{{HostPath: "/n/a/alloc/data/volumes/grafana", TaskPath: "/var/lib/grafana", Make: true, Fill: true},
		{HostPath: "/n/a/alloc/data/volumes/empty", TaskPath: "/empty", Make: true}}
	if err != nil || !cmp.Equal(got.Volumes, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if hint := volumeLifetimeHint(&tc); !strings.Contains(hint, `Volumes ["grafana" "empty"] last as long as this allocation`) {
		t.Errorf("got %q", hint)
	}
	for source, want := range map[string]string{"": "must be the volume's name", "../x": "must be the volume's name", "/srv/x": `a path takes type = "bind"`} {
		cfg, _ := parsed(t, "image = \"app:1\"\nmount {\nsource = \""+source+"\"\ntarget = \"/x\"\n}")
		if _, err := startRequest(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", source, err, want)
		}
	}
}

func TestLoadedImageAndNoLogs(t *testing.T) {
	for image, want := range map[string]string{"redis:3.2": "redis:3.2", "docker://docker.io/library/redis:7": "redis:7", "redis": "redis:latest", "r.example:5000/redis": "r.example:5000/redis:latest"} {
		cfg, _ := parsed(t, `image = "`+image+`"
			load = "redis.tar"
			logging {
				driver = "none"
			}`)
		cfg.StdoutPath = "/n/o"
		got, err := startRequest(cfg)
		if err != nil || got.Image != "docker-archive:local/redis.tar:"+want || got.StdoutPath != "" {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	for _, image := range []string{"r.example/app:1", "https://r.example/app:1", "docker://r.example/app:1"} {
		cfg, _ := parsed(t, `image = "`+image+`"`)
		if got, err := startRequest(cfg); err != nil || got.Image != "r.example/app:1" {
			t.Errorf("%s: got %+v, %v", image, got, err)
		}
	}
}

// What a stranger's host can't give is refused with what to write instead.
func TestPeersKeysThatAreRefused(t *testing.T) {
	for config, want := range map[string]string{
		`privileged = true`:                             "cap_add, a device block or volumes",
		`pid_mode = "host"`:                             `pid_mode: a task has its own, not the host's: leave it out (got "host")`,
		`ipc_mode = "host"`:                             "/alloc",
		`network_mode = "mynet"`:                        `mode = "bridge" in its network block`,
		`security_opt = ["seccomp=unconfined"]`:         "security_opt[0]",
		`devices = ["/dev/kvm"]`:                        `devices[0]: of a supplier's devices tasks get GPUs alone`,
		"devices {\nhost_path = \"/dev/fuse\"\n}":       `(got "/dev/fuse")`,
		"devices {\ncontainer_path = \"/dev/fuse\"\n}":  `devices[0]`,
		`volumes = ["/data"]`:                           `volumes[0]: must be "local/path:/path/in/task"`,
		`volumes = ["a:b"]`:                             `the path in the task must be absolute (got "b")`,
		`volumes = ["a:/b:rx"]`:                         `must end with "ro", "rw" or neither`,
		`volume_driver = "pxd"`:                         "use a plain named volume",
		"mount {\ntype = \"npipe\"\ntarget = \"/x\"\n}": `type must be`,
		`tmpfs = ["cache"]`:                             "tmpfs[0]",
		`shm_size = "much"`:                             "shm_size",
		`extra_hosts = ["db"]`:                          `extra_hosts[0]: must be a name and an address`,
		`hostname = "a b"`:                              "hostname",
		`cpuset_cpus = "0-3"`:                           "write cores in the task's resources",
		`memory_swap = "1g"`:                            "memory_max",
		`mac_address = "02:42:ac:11:00:02"`:             "find it by a service",
		"logging {\ntype = \"fluentd\"\n}":              "nomad alloc logs",
		"auth {\nusername = \"a\"\n}":                   "both a username and a password",
		"auth {\ntls_verify = false\n}":                 "auth.tls_verify",
		"storage_opt {\nbase = \"1G\"\n}":               "storage_opt",
		`memory_hard_limit = 4096`:                      "write memory_max = 4096 there",
		`runtime = "nvidia"`:                            `device "nvidia/gpu" {}`,
		`ports = ["web"]`:                               `no port of that name in the group's network block (got "web")`,
		"port_map {\nweb = 80\n}":                       `port_map: no port of that name`,
	} {
		cfg, _ := parsed(t, "image = \"app:1\"\n"+config)
		if _, err := startRequest(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", config, err, want)
		}
	}
	cfg, _ := parsed(t, "command = \"true\"\nvolumes = [\"a:/b\"]\ninit = true")
	if _, err := startRequest(cfg); err == nil || !strings.Contains(err.Error(), "init: needs an image\nvolumes: needs an image") {
		t.Errorf("without an image: got %v", err)
	}
}

// A port leads where the job wants it in a group with a network of its own, and where
// it doesn't, the job is told.
func TestPorts(t *testing.T) {
	bridge := &nomadpb.NetworkIsolationSpec{Mode: nomadpb.NetworkIsolationSpec_GROUP, Path: "/run/netns/x"}
	for name, tt := range map[string]struct {
		config string
		to     int32
		group  *nomadpb.NetworkIsolationSpec
		fault  string
		host   bool
		hint   string
	}{
		"mapped":                       {`ports = ["db"]`, 6379, bridge, "", false, `"db" is 25000 and not 6379`},
		"host's network":               {`ports = ["db"]`, 6379, nil, "", true, `"db" is 25000 and not 6379`},
		"host's network, the same":     {`ports = ["db"]`, 25000, nil, "", true, ""},
		"host's network, no to":        {"", 0, nil, "", true, ""},
		"port_map on the host's":       {"port_map {\ndb = 6379\n}", 0, nil, "", true, `"db" is 25000 and not 6379`},
		"port_map beside to":           {"port_map {\ndb = 6379\n}", 6379, bridge, "", false, `"db" is 25000 and not 6379`},
		"port_map in place of to":      {"port_map {\ndb = 6379\n}", 0, bridge, `write port "db" { to = 6379 } there`, false, ""},
		"asked for the host's network": {`network_mode = "host"`, 0, bridge, "", true, ""},
		"another task's":               {`network_mode = "container:proxy-ALLOC"`, 0, bridge, "", false, ""},
		"another task's, in Podman":    {`network_mode = "task:proxy"`, 0, nil, "", true, ""},
		"another group's":              {`network_mode = "container:proxy-1"`, 0, bridge, "not with others", false, ""},
		"docker's bridge":              {`network_mode = "bridge"`, 0, bridge, "", false, ""},
	} {
		cfg, tc := parsed(t, "image = \"app:1\"\n"+tt.config)
		tc.NetworkMode = strings.Replace(tc.NetworkMode, "ALLOC", cfg.AllocId, 1)
		cfg.MsgpackDriverConfig = encoded(t, &tc)
		cfg.Resources.Ports = []*nomadpb.PortMapping{{Label: "db", Value: 25000, To: tt.to}}
		cfg.NetworkIsolationSpec = tt.group
		req, err := startRequest(cfg)
		if tt.fault != "" {
			if err == nil || !strings.Contains(err.Error(), tt.fault) {
				t.Errorf("%s: got %v, want %q", name, err, tt.fault)
			}
			continue
		}
		if err != nil || req.NetworkHost != tt.host || (req.NetworkPath != "") == tt.host {
			t.Errorf("%s: got %+v, %v", name, req, err)
		}
		if told := hints(cfg, req); len(told) > 0 != (tt.host && tt.hint != "") {
			t.Errorf("%s: the job is told %q", name, told)
		}
		if got := unmappedPortsHint(portsOf(cfg, taskconfig.Merge(tc.PortMap))); !strings.Contains(got, tt.hint) || (got == "") != (tt.hint == "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.hint)
		}
	}
}

func TestNamesOfTheJob(t *testing.T) {
	host, err := os.ReadFile("/etc/hosts")
	if err != nil {
		t.Fatal(err)
	}
	for _, own := range []bool{true, false} {
		cfg, _ := parsed(t, `image = "app:1"
			hostname           = "web"
			extra_hosts        = ["db:10.0.0.7", "v6:fd00::1"]
			dns_servers        = ["9.9.9.9"]
			dns_search_domains = ["corp.example"]`)
		cfg.AllocDir, cfg.Dns = t.TempDir(), &nomadpb.DNSConfig{Servers: []string{"1.1.1.1"}, Options: []string{"ndots:2"}}
		dir := nomadplugin.DirsOf(cfg).Task
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		mounts, err := networkFiles(cfg, own)
		if err != nil || len(mounts) != 2 {
			t.Fatalf("got %+v, %v", mounts, err)
		}
		hosts, err := os.ReadFile(filepath.Join(dir, "hosts"))
		if err != nil || !strings.Contains(string(hosts), "127.0.1.1 web\n") || !strings.Contains(string(hosts), "10.0.0.7 db\n") || !strings.Contains(string(hosts), "fd00::1 v6\n") {
			t.Errorf("own network %t: got hosts %q, %v", own, hosts, err)
		}
		if has := strings.HasPrefix(string(hosts), strings.TrimSpace(string(host))); has == own {
			t.Errorf("own network %t: the host's own names are there: %t", own, has)
		}
		if dns, err := os.ReadFile(filepath.Join(dir, "resolv.conf")); err != nil || string(dns) != "search corp.example\nnameserver 9.9.9.9\noptions ndots:2\n" {
			t.Errorf("got resolv.conf %q, %v", dns, err)
		}
	}
}
