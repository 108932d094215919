// Package devcluster runs a whole Joule on one machine: settlement servers, a
// Nomad server and Nomad clients with our plugin, each a real process on
// loopback. `joule dev`, `joule demo` and the end-to-end tests use it.
package devcluster

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/loopback"
)

// HostSpec is one supplier's host: a Nomad client with its hostd.
type HostSpec struct {
	Name     string
	Supplier string
	Class    string
	Offer    *joulev1.Prices // nil: no offer is made

	Enrolled   bool // Config.Dir already has its key, and a ledger that knows it
	OwnNetwork bool // it reaches the others over its Link alone
	Direct     bool // its Nomad client connects to Nomad itself, not through hostd

	AllowNetwork string // a private network, or an address and port, that its tasks may reach

	HostdExtra     string // lines for hostd.hcl
	IsolationExtra string // lines for its isolation block
	AgentExtra     string // lines for the Nomad client's configuration
	ClientExtra    string // lines for its client block
}

// Config says what to run and with which programs.
type Config struct {
	Dir      string // state; short, since unix sockets go below it
	LogDir   string // one log file per process
	Programs        // resolved

	Servers        int      // of settlement, which are one cluster; 0: one
	ServerExtra    string   // lines for server.hcl
	Measure        bool     // servers challenge the hosts, which share this machine and would disturb each other
	ServerNetworks bool     // each server reaches the others over its Link alone
	GatewayDomain  string   // below which a gateway has the services' addresses; "": there is none
	GatewayTCP     bool     // that gateway has a port for TCP services
	GatewayAddr    string   // for its users; "" takes a free port
	Reachable      []string // more addresses that hosts reach, also from networks of their own and for artifacts
	Tokens         bool     // settlement answers nobody without one
	TLS            bool     // its servers have certificates
	Unmanaged      bool     // its servers have no management token, so customers reach Nomad directly
	NoACLs         bool     // Nomad answers everybody
	SettlementAddr string   // host:port; "" takes a free port
	NomadAddr      string   // of the Nomad server's API; "" takes a free port
	Hosts          []HostSpec
	Registries     []string  // that images may come from; nil: hostd's default
	Out            io.Writer // progress

	HeartbeatGrace time.Duration // how long Nomad waits for a node's late heartbeat; 0: Nomad's default
}

// TwoHosts are two suppliers' hosts, without offers.
func TwoHosts() []HostSpec {
	return []HostSpec{
		{Name: "crowd-1", Supplier: "home-lab", Class: "crowd"},
		{Name: "dc-1", Supplier: "west-dc", Class: "datacenter"},
	}
}

// Cluster is a running cluster.
type Cluster struct {
	cfg    Config
	Server *Process // the first of Servers
	Nomad  *Process // the Nomad server
	Hosts  []*Host

	nomadHTTP, nomadRPC string

	Servers  []*Server
	Gateway  *Gateway                               // nil: see Config.GatewayDomain
	API      joulev1connect.SettlementServiceClient // of the first server
	NomadAPI *api.Client

	NomadToken string // a management token; "": see Config.NoACLs
}

const tmpDir = "tmp" // has a directory for each process, below Config.Dir

// Host is one supplier's host.
type Host struct {
	HostSpec
	Agent *Process // the Nomad client
	Link  *Link    // nil: it is in this machine's network
	dir   string
	hostd *hostapi.Client

	nomadLink string // where hostd serves the Nomad client
}

// SettlementURL is the address of the first server's API.
func (c *Cluster) SettlementURL() string { return c.Servers[0].URL }

// NomadURL is the address of the Nomad server's API.
func (c *Cluster) NomadURL() string { return "http://" + c.nomadHTTP }

// ServerDataDir is where the first settlement server keeps its data.
func (c *Cluster) ServerDataDir() string { return c.Servers[0].DataDir }

// Start starts everything and returns when every host's driver is healthy. On
// failure what was started is stopped again.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	c, err := StartServers(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := c.StartHosts(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// StartServers starts all but the hosts, and enrols these. On failure what was
// started is stopped again.
func StartServers(ctx context.Context, cfg Config) (c *Cluster, err error) {
	if cfg.Reduced == "" && (os.Geteuid() != 0 || cfg.Runtime == "") {
		return nil, errors.New("needs root and runc: the hosts make containers and cgroups")
	}
	if err := os.MkdirAll(cfg.Dir, 0o755); err != nil {
		return nil, err
	}
	c = &Cluster{cfg: cfg}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Stop())
			c = nil
		}
	}()
	if err := c.takePorts(); err != nil {
		return c, err
	}
	if err := os.MkdirAll(cfg.LogDir, 0o755); err != nil {
		return c, err
	}
	if err := c.makePluginDir(); err != nil {
		return c, err
	}
	// Nomad comes first: the settlement servers need a token of its.
	say(cfg.Out, "starting Nomad server       %s", c.NomadURL())
	if err := c.startNomad(); err != nil {
		return c, err
	}
	if err := c.bootstrapACLs(ctx); err != nil {
		return c, err
	}
	for _, s := range c.Servers {
		say(cfg.Out, "starting settlement server  %s", s.URL)
	}
	if err := c.startServers(ctx); err != nil {
		return c, err
	}
	if err := c.waitServers(ctx); err != nil {
		return c, err
	}
	for _, spec := range cfg.Hosts {
		if err := c.enrol(ctx, spec); err != nil {
			return c, fmt.Errorf("enrol host %q: %w", spec.Name, err)
		}
	}
	return c, errors.Join(c.startGateway(ctx), c.waitNomad(ctx))
}

// StartHosts starts the hosts' Nomad clients and returns when every driver is
// healthy, for which its host must have an offer.
func (c *Cluster) StartHosts(ctx context.Context) error {
	for _, h := range c.Hosts {
		say(c.cfg.Out, "starting Nomad client       %s (%s, supplier %s)", h.Name, h.Class, h.Supplier)
		if err := h.Agent.Start(); err != nil {
			return err
		}
	}
	for _, h := range c.Hosts {
		if err := c.WaitHost(ctx, h); err != nil {
			return err
		}
	}
	return nil
}

// takePorts fixes every address. Another program may snatch one before it is
// listened on, and then the start fails and says so.
func (c *Cluster) takePorts() error {
	for _, a := range []struct {
		into *string
		want string
	}{
		{&c.nomadHTTP, c.cfg.NomadAddr}, {&c.nomadRPC, ""},
	} {
		var err error
		if *a.into, err = address(a.want); err != nil {
			return err
		}
	}
	return errors.Join(c.takeServerPorts(), c.takeGatewayPorts())
}

// address is want, which must be free, or a free one for "".
func address(want string) (string, error) {
	if want == "" {
		return loopback.Reserve()
	}
	ln, err := net.Listen("tcp", want)
	if err != nil {
		return "", fmt.Errorf("address %s can't be used (%w): choose another address, or stop the program that uses it", want, err)
	}
	defer ln.Close()
	return ln.Addr().String(), nil
}

// freePort is a free port of 127.0.0.1.
func freePort() (string, error) {
	addr, err := loopback.Reserve()
	if err != nil {
		return "", err
	}
	_, port, err := net.SplitHostPort(addr)
	return port, err
}

func (c *Cluster) process(name string, args ...string) *Process {
	return &Process{Name: name, args: args, log: filepath.Join(c.cfg.LogDir, name+".log"), tmp: filepath.Join(c.cfg.Dir, tmpDir, name)}
}

// enrol makes the host's key and configuration, its supplier, and its offer.
func (c *Cluster) enrol(ctx context.Context, spec HostSpec) error {
	h := &Host{HostSpec: spec, dir: filepath.Join(c.cfg.Dir, spec.Name)}
	if spec.OwnNetwork {
		addrs := slices.Clone(c.cfg.Reachable)
		if spec.Direct {
			addrs = append(addrs, c.nomadRPC)
		}
		for _, s := range c.Servers {
			addrs = append(addrs, s.listen)
		}
		var err error
		if h.Link, err = newLink(addrs); err != nil {
			return err
		}
		h.ClientExtra += "  network_interface = \"lo\"\n"
	}
	if !strings.Contains(h.ClientExtra, "network_interface") {
		h.ClientExtra += fmt.Sprintf("  network_interface = %q\n", defaultInterface())
	}
	runner := fmt.Sprintf("runtimes        = [%q]", c.cfg.Runtime)
	if c.cfg.Reduced != "" {
		runner = `runner          = "process"`
	}
	h.hostd = hostapi.NewClient(filepath.Join(h.DataDir(), "hostd.sock"))
	if err := os.MkdirAll(h.dir, 0o755); err != nil {
		return err
	}
	err := writeFile(h.ConfigFile(), "host            = %q\nclass           = %q\ndata_dir        = %q\nservers         = [%s]\n"+
		"%s\nallow_host_root = true\nallow_host_network = true\nshim            = %q\n"+
		"isolation {\n  user_namespace = \"auto\"\n  seccomp        = \"auto\" # a runc that make built may have none\n  allow_networks = [%s]\n%s}\n%s",
		spec.Name, spec.Class, h.DataDir(), quoted(c.serverURLs()), runner, c.cfg.Shim, quoted(strings.Fields(spec.AllowNetwork)), spec.IsolationExtra, fileKey("ca_file", c.CAFile())+spec.HostdExtra)
	if err == nil && c.cfg.Registries != nil {
		err = appendFile(h.ConfigFile(), "images {\n  registries = [%s]\n}\n", quoted(c.cfg.Registries))
	}
	if err != nil {
		return err
	}
	if !spec.Direct {
		if err := c.configureNomadLink(h); err != nil {
			return err
		}
	}
	if !spec.Enrolled {
		if err := c.register(ctx, h); err != nil {
			return err
		}
	}
	if err := c.configureClient(h); err != nil {
		return err
	}
	c.Hosts = append(c.Hosts, h)
	return nil
}

// register enters a host in the ledger, with its supplier, key and offer.
func (c *Cluster) register(ctx context.Context, h *Host) error {
	out, err := run(ctx, nil, c.cfg.Joule, "host", "key", "--config", h.ConfigFile())
	if err != nil {
		return err
	}
	key, err := hex.DecodeString(string(trimSpace(out)))
	if err != nil {
		return fmt.Errorf("joule host key printed %q: %w", out, err)
	}
	if _, err := c.API.CreateSupplier(ctx, &joulev1.CreateSupplierRequest{Key: "dev-supplier-" + h.Supplier, Name: h.Supplier}); err != nil {
		return err
	}
	if _, err := c.API.EnrollHost(ctx, &joulev1.EnrollHostRequest{Key: "dev-host-" + h.Name,
		Name: h.Name, Supplier: h.Supplier, Class: h.Class, PublicKey: key}); err != nil {
		return err
	}
	if h.Offer != nil {
		if _, err := c.API.SetOffer(ctx, &joulev1.SetOfferRequest{Key: "dev-offer-" + h.Name, Host: h.Name, Prices: h.Offer}); err != nil {
			return err
		}
	}
	return nil
}

// WaitHost returns when Nomad can place tasks on the host and settlement hears
// it.
func (c *Cluster) WaitHost(ctx context.Context, h *Host) error {
	return h.Agent.until(ctx, "healthy joule driver", func(ctx context.Context) error {
		if err := c.driverHealthy(ctx, h.Name); err != nil {
			return err
		}
		r, err := c.API.ListHosts(ctx, &joulev1.ListHostsRequest{})
		if err != nil {
			return err
		}
		for _, v := range r.Hosts {
			if v.Name == h.Name && v.Connected {
				return nil
			}
		}
		return fmt.Errorf("host %s has no session with settlement", h.Name)
	})
}

// answers checks that an HTTP URL answers 200.
func answers(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", url, resp.Status)
	}
	return nil
}

func trimSpace(b []byte) []byte {
	for len(b) > 0 && (b[len(b)-1] == '\n' || b[len(b)-1] == ' ') {
		b = b[:len(b)-1]
	}
	return b
}

func appendFile(path, format string, args ...any) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, format, args...)
	return errors.Join(err, f.Close())
}

// quoted is a list of strings in HCL, without its brackets.
func quoted(list []string) string {
	var b strings.Builder
	for i, s := range list {
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(strconv.Quote(s))
	}
	return b.String()
}
