// Package daemon wires one settlement server together: configuration, node,
// API, Nomad. It holds no logic of its own.
package daemon

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsimple"

	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/settlement/leader/enforce"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/vitals"
)

// Config is server.hcl.
type Config struct {
	Name           string `hcl:"name,optional"`             // of this server; default: the machine's host name
	DataDir        string `hcl:"data_dir"`                  // absolute
	Listen         string `hcl:"listen,optional"`           // host:port of the API
	RaftAddr       string `hcl:"raft_addr,optional"`        // host:port at which the other servers reach this one
	Nomad          string `hcl:"nomad,optional"`            // URL of a Nomad API
	NomadTokenFile string `hcl:"nomad_token_file,optional"` // an ACL token; mode 0600
	CertFile       string `hcl:"cert_file,optional"`        // TLS of the API; required unless listen is loopback
	KeyFile        string `hcl:"key_file,optional"`
	TokensFile     string `hcl:"tokens_file,optional"`    // who may call the API; mode 0600. None: loopback alone
	LogLevel       string `hcl:"log_level,optional"`      // debug, info, warn, error
	LogFormat      string `hcl:"log_format,optional"`     // text or json
	MetricsPublic  bool   `hcl:"metrics_public,optional"` // /metrics without an operator's token
	TrustClock     bool   `hcl:"trust_clock,optional"`    // this machine's clock is right, however far ahead of the ledger's time

	Dashboard   bool   `hcl:"dashboard,optional"`     // web pages at the API's address
	AddMoneyURL string `hcl:"add_money_url,optional"` // where their "Add money" leads
	SignUpURL   string `hcl:"sign_up_url,optional"`   // the dashboard's public address; set, it lets visitors create accounts

	SecretsKeyFile string `hcl:"secrets_key_file,optional"` // encrypts customers' secrets; mode 0600
	TaskLogsMiB    int    `hcl:"task_logs_mib,optional"`    // of disk for jobs' output

	BucketNetworks []string `hcl:"bucket_networks,optional"` // private networks in which customers' buckets may lie

	// TLS towards a Nomad that has an authority of its own.
	NomadCAFile        string `hcl:"nomad_ca_file,optional"`
	NomadCertFile      string `hcl:"nomad_cert_file,optional"`       // for a Nomad with verify_https_client
	NomadKeyFile       string `hcl:"nomad_key_file,optional"`        // mode 0600
	NomadTLSServerName string `hcl:"nomad_tls_server_name,optional"` // such as server.global.nomad

	// Several servers are one cluster. Without these a server is alone.
	BootstrapExpect int      `hcl:"bootstrap_expect,optional"`  // servers that begin a new cluster together; 0 with retry_join: join one
	RetryJoin       []string `hcl:"retry_join,optional"`        // raft_addr of the others; this server's own may be among them
	RaftAdvertise   string   `hcl:"raft_advertise,optional"`    // host:port that the others dial; default: raft_addr
	RaftCAFile      string   `hcl:"raft_ca_file,optional"`      // TLS between servers; required unless raft_addr is loopback
	RaftCertFile    string   `hcl:"raft_cert_file,optional"`    // of this server, with the server's name of `joule tls cert create`
	RaftKeyFile     string   `hcl:"raft_key_file,optional"`     // mode 0600
	RaftCAKeyFile   string   `hcl:"raft_ca_key_file,optional"`  // lets the server renew its certificate; mode 0600
	API             string   `hcl:"api_advertise,optional"`     // URL at which clients reach this server; default: from listen
	RemoveDeadAfter string   `hcl:"remove_dead_after,optional"` // such as 72h: a silent server leaves the cluster; default: never

	Rate     *RateConfig     `hcl:"rate,block"`
	Limits   *LimitsConfig   `hcl:"limits,block"`
	Fines    *FinesConfig    `hcl:"fines,block"`
	Failover *FailoverConfig `hcl:"failover,block"`
	Backup   *BackupConfig   `hcl:"backup,block"`
	History  *HistoryConfig  `hcl:"history,block"`
	Volumes  *VolumesConfig  `hcl:"volumes,block"`
	Tenants  *TenantsConfig  `hcl:"tenants,block"`
	Market   *MarketConfig   `hcl:"market,block"`
	Notify   *NotifyConfig   `hcl:"notify,block"`

	Witnesses []WitnessConfig `hcl:"witness,block"`

	NomadClients *NomadClientsConfig `hcl:"nomad_clients,block"`
	NomadServer  *NomadServerConfig  `hcl:"nomad_server,block"`
	FirstGateway *FirstGatewayConfig `hcl:"first_gateway,block"`

	path string          // of the file that it was loaded from
	apps appcontrol.Apps // for the dashboard; may be nil

	enforce *enforce.Config     // of tests, instead of Fines
	opened  func(*node.Node)    // of tests, which write to the log past the API
	disk    func() *vitals.Disk // of tests, instead of the machine's

	tuneHistory func(*node.History) // of tests, which can't wait for days and full files
}

// OnOpen gives a benchmark the server's node, to write to the log past the API.
func (c *Config) OnOpen(opened func(*node.Node)) { c.opened = opened }

// Default returns every default in one place.
func Default() Config {
	name, err := os.Hostname()
	if err != nil {
		name = "joule"
	}
	return Config{
		Name:      name,
		Listen:    "127.0.0.1:7433",
		RaftAddr:  "127.0.0.1:7434",
		Nomad:     "http://127.0.0.1:4646",
		LogLevel:  "info",
		LogFormat: "text",
		Dashboard: true,

		TaskLogsMiB: 2048,
	}
}

// Load reads a file over the defaults and validates the result.
func Load(path string) (Config, error) {
	cfg := Default()
	cfg.path = path
	text, err := textfile.ReadConfig(path, textfile.ConfigMax)
	if err == nil {
		err = hclsimple.Decode(path, text, nil, &cfg)
	}
	if faults, is := errors.AsType[hcl.Diagnostics](err); is && faults[0].Summary == "Unsuitable value type" { // HCL names only the place
		line := strings.Split(string(text), "\n")[faults[0].Subject.Start.Line-1]
		err = fmt.Errorf("%.100q: %w", strings.TrimSpace(line), err)
	}
	if err != nil {
		return cfg, fmt.Errorf("read configuration: %w", err)
	}
	if err := cfg.Validate(); err != nil {
		return cfg, fmt.Errorf("configuration %s:\n%w", path, err)
	}
	return cfg, nil
}

// Validate reports every fault at once, each naming the field and the value.
func (c *Config) Validate() error {
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.Name == "" || strings.ContainsAny(c.Name, " \t\n/") {
		fault("name: want a word without spaces and slashes, got %q", c.Name)
	}
	if !filepath.IsAbs(c.DataDir) {
		fault("data_dir: want an absolute path, got %q", c.DataDir)
	}
	checkAddr := func(field, addr string) (host string) {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			fault("%s: want host:port, got %q", field, addr)
		}
		return host
	}
	for _, f := range [][2]string{{"listen", c.Listen}, {"raft_addr", c.RaftAddr}, {"raft_advertise", c.RaftAdvertise},
		{"api_advertise", c.API}, {"nomad", c.Nomad}, {"nomad_tls_server_name", c.NomadTLSServerName}} {
		errs = append(errs, textfile.CheckPasted(f[0], f[1]))
	}
	for i, addr := range c.RetryJoin {
		errs = append(errs, textfile.CheckPasted(fmt.Sprintf("retry_join[%d]", i), addr))
	}
	host := checkAddr("listen", c.Listen)
	c.validateCluster(fault, checkAddr("raft_addr", c.RaftAddr))
	if u, err := url.Parse(c.Nomad); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		fault("nomad: want http://host:port or https://host:port, got %q", c.Nomad)
	} else if u.Scheme == "http" && c.NomadCAFile+c.NomadCertFile+c.NomadTLSServerName != "" {
		fault("nomad: want https:// with nomad_ca_file, nomad_cert_file or nomad_tls_server_name, got %q", c.Nomad)
	}
	if (c.NomadCertFile == "") != (c.NomadKeyFile == "") {
		fault("nomad_cert_file, nomad_key_file: set both or neither, got %q and %q", c.NomadCertFile, c.NomadKeyFile)
	}
	if (c.CertFile == "") != (c.KeyFile == "") {
		fault("cert_file, key_file: set both or neither, got %q and %q", c.CertFile, c.KeyFile)
	}
	if c.CertFile == "" && !isLoopback(host) {
		fault("cert_file: required unless listen is a loopback address, listen is %q", c.Listen)
	}
	switch c.LogLevel {
	case "debug", "info", "warn", "error":
	default:
		fault("log_level: want debug, info, warn or error, got %q", c.LogLevel)
	}
	if c.LogFormat != "text" && c.LogFormat != "json" {
		fault("log_format: want text or json, got %q", c.LogFormat)
	}
	if _, err := parseNetworks("bucket_networks", c.BucketNetworks); err != nil {
		fault("%v", err)
	}
	if c.TaskLogsMiB < 0 || c.TaskLogsMiB > 1<<20 {
		fault("task_logs_mib: want 0 to %d, got %d", 1<<20, c.TaskLogsMiB)
	}
	_, err := c.Limits.limits()
	_, finesErr := c.Fines.enforcer()
	_, failoverErr := c.Failover.evictor()
	errs = append(errs, c.Rate.validate(), c.validateAddMoneyURL(), err, finesErr, failoverErr)
	_, backupErr := c.backupSchedule("")
	_, historyErr := c.history()
	_, volumesErr := c.Volumes.read()
	_, tenantsErr := c.Tenants.read()
	_, _, marketErr := c.Market.read()
	errs = append(errs, backupErr, historyErr, volumesErr, tenantsErr, marketErr, c.validateSignUp(), c.validateNomadServer())
	_, witnessesErr := c.witnesses()
	return textfile.Join(append(errs, witnessesErr)...)
}

func isLoopback(host string) bool {
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}
