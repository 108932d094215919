package hostd

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/owner"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Limits of a Config.
const (
	hostBytesMax   = 64  // a host's name
	socketBytesMax = 103 // the kernel takes 107, and the socket is made under a longer name first
	checkpointMin  = 10 * time.Millisecond
	checkpointMax  = time.Minute
)

// hostName is what a host can be enrolled under.
var hostName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// Config is a host daemon's configuration, in the form of its HCL file.
type Config struct {
	DataDir          string   // host key, tasks, spool; absolute
	Host             string   // the name it is enrolled under
	Servers          []string // URLs of the settlement servers
	CAFile           string   // PEM; "": the system's certificate authorities
	Class            string   // "crowd" or "datacenter"
	Runtimes         []string // OCI runtimes: names or absolute paths; the first that works is used
	PlainProcesses   bool     // tasks run without containers: for demos and development only
	AllowHostRoot    bool     // tasks may see the host's own root, read-only
	AllowHostNetwork bool     // tasks may be on the host's own network
	Socket           string   // where the plugin and the CLI reach hostd
	Shim             string   // path of joule-shim; "": beside our executable, then on PATH
	Checkpoint       time.Duration
	MinSlotLease     time.Duration // 0: the slot lease follows the network alone
	RecordAlways     bool          // at every checkpoint, however old the lease: the supplier has chosen the pace
	Images           container.Images
	Isolation        container.Isolation
	GPU              GPUConfig
	Sell             owner.Sell

	NomadLink     string   // where the Nomad client reaches hostd; "": it connects to Nomad directly
	ArtifactHosts []string // private hosts from which jobs may download artifacts

	File string // that it was read from; "": none
}

// file is the HCL form of a Config. Nothing is required here, so that Validate
// reports what is missing beside every other fault.
type file struct {
	DataDir          string   `hcl:"data_dir,optional"`
	Host             *string  `hcl:"host"`
	Servers          []string `hcl:"servers,optional"`
	CAFile           string   `hcl:"ca_file,optional"`
	Class            *string  `hcl:"class"`
	Runtimes         []string `hcl:"runtimes,optional"`
	Runner           string   `hcl:"runner,optional"`
	AllowHostRoot    bool     `hcl:"allow_host_root,optional"`
	AllowHostNetwork bool     `hcl:"allow_host_network,optional"`
	Socket           string   `hcl:"socket,optional"`
	Shim             string   `hcl:"shim,optional"`
	Checkpoint       *string  `hcl:"checkpoint"`
	MinSlotLease     *string  `hcl:"min_slot_lease"`
	NomadLink        string   `hcl:"nomad_link,optional"`
	ArtifactHosts    []string `hcl:"artifact_hosts,optional"`

	Images    *imagesFile    `hcl:"images,block"`
	Isolation *isolationFile `hcl:"isolation,block"`
	GPU       *gpuFile       `hcl:"gpu,block"`
	Sell      *sellFile      `hcl:"sell,block"`
}

// Default returns what a configuration file need not say.
func Default() Config {
	host, err := os.Hostname()
	if err != nil {
		host = "" // Validate asks for one
	}
	return Config{
		Host: host, Class: "crowd", Runtimes: []string{"runc"}, Checkpoint: 2 * time.Second,
		Images: container.DefaultImages(), Isolation: container.DefaultIsolation(), GPU: defaultGPU(),
	}
}

// Load reads a configuration file. What it doesn't say is as in Default. The
// result is valid; an error that is Faults holds everything that is wrong.
func Load(path string) (Config, error) {
	src, err := textfile.ReadConfig(path, textfile.ConfigMax)
	if err != nil {
		return Config{}, fmt.Errorf("read hostd's configuration: %w", err)
	}
	var f file
	faults, parsed := decodeHCL(path, src, &f)
	if !parsed {
		return Config{}, fmt.Errorf("parse hostd's configuration %q:\n%w", path, faults)
	}
	cfg := Default()
	if cfg.File, err = filepath.Abs(path); err != nil {
		return Config{}, fmt.Errorf("find hostd's configuration %q: %w", path, err)
	}
	cfg.DataDir, cfg.Servers, cfg.CAFile = f.DataDir, f.Servers, f.CAFile
	cfg.AllowHostRoot, cfg.AllowHostNetwork, cfg.Socket, cfg.Shim = f.AllowHostRoot, f.AllowHostNetwork, f.Socket, f.Shim
	cfg.NomadLink, cfg.ArtifactHosts = f.NomadLink, f.ArtifactHosts
	if f.Host != nil {
		cfg.Host = *f.Host
	}
	if f.Class != nil {
		cfg.Class = *f.Class
	}
	if f.Runtimes != nil {
		cfg.Runtimes = f.Runtimes
	}
	cfg.PlainProcesses = f.Runner == "process"
	if !cfg.PlainProcesses && f.Runner != "" && f.Runner != "container" {
		faults.add("runner: must be \"container\" or \"process\" (got %q)", f.Runner)
	}
	f.Images.read(&cfg.Images, &faults)
	f.Isolation.read(&cfg.Isolation, &faults)
	cfg.GPU.read(f.GPU)
	f.Sell.read(&cfg.Sell, &faults)
	if f.Checkpoint != nil {
		if cfg.Checkpoint, err = time.ParseDuration(*f.Checkpoint); err != nil {
			faults.add("checkpoint: must be a duration such as \"2s\" (got %q)", *f.Checkpoint)
			cfg.Checkpoint = Default().Checkpoint
		}
		cfg.RecordAlways = cfg.Checkpoint < Default().Checkpoint
	}
	if f.MinSlotLease != nil {
		if cfg.MinSlotLease, err = time.ParseDuration(*f.MinSlotLease); err != nil {
			faults.add("min_slot_lease: must be a duration such as \"2s\" (got %q)", *f.MinSlotLease)
		}
	}
	cfg.setPaths()
	faults.merge(cfg.validate())
	if len(faults) > 0 {
		return Config{}, fmt.Errorf("hostd's configuration %q:\n%w", path, faults)
	}
	return cfg, nil
}

// setPaths fills in what follows from the data directory.
func (c *Config) setPaths() {
	if c.Socket == "" && filepath.IsAbs(c.DataDir) {
		c.Socket = filepath.Join(c.DataDir, "hostd.sock")
	}
	if c.Images.CacheDir == "" && filepath.IsAbs(c.DataDir) {
		c.Images.CacheDir = filepath.Join(c.DataDir, "images")
	}
}

// tasks is what of it says how tasks are run.
func (c *Config) tasks() container.Config {
	isolation := c.Isolation
	isolation.OpenSMTP, isolation.Bandwidth = c.Sell.SMTP, c.Sell.Bandwidth
	return container.Config{
		DataDir: c.DataDir, Runtimes: c.Runtimes, Shim: c.Shim, AllowHostRoot: c.AllowHostRoot, AllowHostNetwork: c.AllowHostNetwork,
		CDIDirs: c.GPU.CDIDirs, Images: c.Images, Isolation: isolation,
	}
}

// Validate reports every fault, each with its field and value. It looks at no
// file; CheckFiles does.
func (c *Config) Validate() error { return c.validate().err() }

func (c *Config) validate() Faults {
	var faults Faults
	bad := faults.add
	if !filepath.IsAbs(c.DataDir) {
		bad("data_dir: must be an absolute path (got %q)", c.DataDir)
	}
	switch {
	case c.Host == "":
		bad("host: must not be empty")
	case len(c.Host) > hostBytesMax:
		bad("host: must have at most %d bytes (got %d: %q)", hostBytesMax, len(c.Host), c.Host)
	case !hostName.MatchString(c.Host):
		// Quoted in ASCII: many of the characters that get there unseen stay so.
		bad("host: must be letters, digits, dots, underscores or dashes and begin with a letter or digit, as enrolment has it (got %+q)", c.Host)
	}
	if len(c.Servers) == 0 {
		bad("servers: must name at least one settlement server")
	}
	named := map[string]bool{}
	for i, s := range c.Servers {
		if err := session.ValidateURL(s); err != nil {
			bad("servers[%d]: %v", i, err)
		}
		if named[s] {
			bad("servers[%d]: named twice (got %q)", i, s)
		}
		named[s] = true
	}
	if c.CAFile != "" && !filepath.IsAbs(c.CAFile) {
		bad("ca_file: must be an absolute path (got %q)", c.CAFile)
	}
	if c.Class != "crowd" && c.Class != "datacenter" {
		bad("class: must be \"crowd\" or \"datacenter\" (got %q)", c.Class)
	}
	if c.PlainProcesses && (!c.AllowHostRoot || !c.AllowHostNetwork) {
		bad("runner: \"process\" gives tasks this machine's files and network, so it needs allow_host_root = true and allow_host_network = true")
	}
	if len(c.Runtimes) == 0 {
		bad("runtimes: must name at least one OCI runtime")
	}
	for i, r := range c.Runtimes {
		if r == "" || (strings.Contains(r, "/") && !filepath.IsAbs(r)) {
			bad("runtimes[%d]: must be a name or an absolute path (got %q)", i, r)
		}
	}
	switch {
	case c.Socket == "" && !filepath.IsAbs(c.DataDir):
		// Follows from data_dir, which has been reported.
	case c.Socket != "" && !filepath.IsAbs(c.Socket):
		bad("socket: must be an absolute path (got %q)", c.Socket)
	case len(c.Socket) > socketBytesMax:
		bad("socket: must have at most %d bytes (got %d: %q)", socketBytesMax, len(c.Socket), c.Socket)
	}
	if c.Shim != "" && !filepath.IsAbs(c.Shim) {
		bad("shim: must be an absolute path (got %q)", c.Shim)
	}
	c.GPU.validate(bad)
	c.validateNomadLink(bad)
	if c.Checkpoint < checkpointMin || c.Checkpoint > checkpointMax {
		bad("checkpoint: must be from %v to %v (got %v)", checkpointMin, checkpointMax, c.Checkpoint)
	}
	if c.MinSlotLease < 0 || c.MinSlotLease > standby.TermMax {
		bad("min_slot_lease: must be from 0s to %v (got %v)", time.Duration(standby.TermMax), c.MinSlotLease)
	}
	if filepath.IsAbs(c.DataDir) || c.Images.CacheDir != "" { // it follows from data_dir
		tasks := c.tasks()
		store := tasks.Store()
		store.Validate(bad)
	}
	c.Isolation.Validate(bad)
	return faults
}
