package plugin

import (
	"errors"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// TaskConfig is the config block of a customer's task, for other programs. The driver itself reads
// a taskconfig.Config, which describes the fields and gets any new ones.
type TaskConfig struct {
	Image        string            `codec:"image"`
	PullTimeout  string            `codec:"image_pull_timeout"`
	Entrypoint   any               `codec:"entrypoint"`
	Runtime      string            `codec:"runtime"`
	ReadOnlyRoot bool              `codec:"readonly_rootfs"`
	CapAdd       []string          `codec:"cap_add"`
	CapDrop      []string          `codec:"cap_drop"`
	Ulimit       map[string]string `codec:"ulimit"`
	NetworkMode  string            `codec:"network_mode"`
	PidsLimit    int64             `codec:"pids_limit"`
	DiskLimit    int64             `codec:"disk_limit"`
	CPUHardLimit bool              `codec:"cpu_hard_limit"`
	Command      string            `codec:"command"`
	Args         []string          `codec:"args"`
	WorkDir      string            `codec:"work_dir"`
	Budget       string            `codec:"budget"`
	MaxPrice     MaxPrice          `codec:"max_price"`
	Devices      any               `codec:"devices"`
	Pool         *PoolKey          `codec:"pool"`
	Service      *ServiceKey       `codec:"service"`
	Reach        []string          `codec:"reach"`
	PeerKeys
	AppKeys
}

// PeerKeys are the keys of Nomad's docker and podman drivers.
type PeerKeys struct {
	Ports            []string          `codec:"ports"`
	PortMap          blocks[int]       `codec:"port_map"`
	Volumes          []string          `codec:"volumes"`
	VolumeDriver     string            `codec:"volume_driver"`
	Mount            []MountKey        `codec:"mount"`
	Mounts           []MountKey        `codec:"mounts"`
	Tmpfs            []string          `codec:"tmpfs"`
	ShmSize          string            `codec:"shm_size"`
	Hostname         string            `codec:"hostname"`
	ExtraHosts       []string          `codec:"extra_hosts"`
	DNS              []string          `codec:"dns"`
	DNSServers       []string          `codec:"dns_servers"`
	DNSSearchDomains []string          `codec:"dns_search_domains"`
	DNSOptions       []string          `codec:"dns_options"`
	Interactive      bool              `codec:"interactive"`
	TTY              bool              `codec:"tty"`
	Init             bool              `codec:"init"`
	GroupAdd         []string          `codec:"group_add"`
	Labels           blocks[string]    `codec:"labels"`
	Sysctl           blocks[string]    `codec:"sysctl"`
	WorkingDir       string            `codec:"working_dir"`
	Auth             *AuthKey          `codec:"auth"`
	AuthSoftFail     bool              `codec:"auth_soft_fail"`
	ForcePull        bool              `codec:"force_pull"`
	Load             string            `codec:"load"`
	Logging          *LoggingKey       `codec:"logging"`
	StorageOpt       map[string]string `codec:"storage_opt"`
	MemoryHardLimit  int64             `codec:"memory_hard_limit"`
	CPUPeriod        int64             `codec:"cpu_cfs_period"`
	OOMScoreAdj      int               `codec:"oom_score_adj"`
	OtherKeys
}

type blocks[V any] []map[string]V

// The parts of a TaskConfig.
type (
	OtherKeys  taskconfig.OtherKeys  // the keys that a supplier's host can't honour
	AppKeys    taskconfig.AppKeys    // the keys for secrets and kept output
	AuthKey    taskconfig.AuthKey    // the auth block
	LoggingKey taskconfig.LoggingKey // the logging block
	MountKey   taskconfig.MountKey   // a mount block
	PoolKey    taskconfig.Pool       // the pool block
	ServiceKey taskconfig.ServiceKey // the service block
	MaxPrice   taskconfig.MaxPrice   // the max_price block
)

// Validate reports every fault at once, naming field and value.
func (c *TaskConfig) Validate() error {
	encoded, err := nomadplugin.Encode(c)
	if err != nil {
		return err
	}
	var config taskconfig.Config
	if err := nomadplugin.Decode(encoded, &config); err != nil {
		return err
	}
	return errors.Join(config.Validate(), checkAmounts(&config))
}
