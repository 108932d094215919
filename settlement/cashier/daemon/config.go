// Package daemon is `joule cashier`: its configuration, the page where customers pay, its metrics, and the
// socket by which people on its machine decide what it can't.
package daemon

import (
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclsimple"
	"golang.org/x/crypto/ssh"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/bank"
	"github.com/joulecloud/joule/settlement/cashier/evm"
	"github.com/joulecloud/joule/settlement/cashier/program"
	"github.com/joulecloud/joule/settlement/cashier/stripe"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/reload"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Config is cashier.hcl. docs/guides/operator/cashier.md explains the keys.
type Config struct {
	DataDir    string   `hcl:"data_dir"`
	Servers    []string `hcl:"servers"`
	CAFile     string   `hcl:"ca_file,optional"`
	TokenFile  string   `hcl:"token_file"`
	SSHKeyFile string   `hcl:"ssh_key_file,optional"`
	Interval   string   `hcl:"interval,optional"`

	Listen   string `hcl:"listen,optional"`
	URL      string `hcl:"url,optional"`
	CertFile string `hcl:"cert_file,optional"`
	KeyFile  string `hcl:"key_file,optional"`
	Metrics  string `hcl:"metrics,optional"`

	Stripe   *stripe.Config   `hcl:"stripe,block"`
	Bank     *bank.Config     `hcl:"bank,block"`
	Chain    *evm.Config      `hcl:"chain,block"`
	Programs []program.Config `hcl:"pay,block"`
}

// Load reads a configuration, but none of the files that it names.
func Load(path string) (*Config, error) {
	cfg := &Config{Interval: "5s", Listen: "127.0.0.1:7440"}
	text, err := textfile.ReadConfig(path, textfile.ConfigMax)
	if err == nil {
		err = hclsimple.Decode(path, text, nil, cfg)
	}
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	cfg.URL = strings.TrimRight(cfg.URL, "/")
	return cfg, nil
}

// Daemon is a cashier that is ready to run.
type Daemon struct {
	cfg         *Config
	interval    time.Duration
	certificate *tlsca.Pair // nil: plain HTTP
	books       cashier.Books
	servers     []joulev1connect.SettlementServiceClient // each alone, for reports

	providers []cashier.Provider
	stripe    *stripe.Provider // this and the next two may be nil
	bank      *bank.Provider
	chain     *evm.Provider

	cashier *cashier.Cashier // once it runs
	desks   map[cashier.Provider]*cashier.Desk
}

// New checks a configuration and reads its secrets. It reports every fault, and contacts nobody.
func New(cfg *Config) (*Daemon, error) {
	s := new(cashier.Settings)
	d := &Daemon{cfg: cfg, interval: s.Duration("interval", cfg.Interval)}
	s.Want(cfg.DataDir != "" && len(cfg.socket()) <= socketPathMax, "data_dir", "a path of 1 to 90 bytes", cfg.DataDir)
	d.configureBooks(s)
	d.configureListeners(s)
	d.configureProviders(s)
	return d, s.Err()
}

func (d *Daemon) configureBooks(s *cashier.Settings) {
	cfg, others := d.cfg, client.Servers{}
	token, err := reload.New(func() (string, error) { return access.ReadToken(cfg.TokenFile) }, cfg.TokenFile)
	s.Check("token_file", err)
	for _, url := range cfg.Servers {
		others[url] = s.URL("servers", url)
	}
	s.Want(len(cfg.Servers) > 0, "servers", "at least one", cfg.Servers)
	if s.Err() == nil {
		delete(others, cfg.Servers[0])
		d.books.API, err = client.Dial(cfg.Servers[0], cfg.CAFile, client.WithTokenFrom(token.Get), client.WithConsistency("consistent"),
			client.WithFallback(client.Fallback{Known: others, Learned: func(client.Servers) {}, Used: func(string) {}}))
		s.Check("servers, ca_file", err)
		for _, url := range cfg.Servers {
			if server, err := client.Dial(url, cfg.CAFile, client.WithTokenFrom(token.Get)); err == nil { // or it was reported above
				d.servers = append(d.servers, server)
			}
		}
	}
	if cfg.SSHKeyFile == "" {
		return
	}
	if key := s.Secret("ssh_key_file", cfg.SSHKeyFile); key != "" {
		if d.books.Signer, err = ssh.ParsePrivateKey([]byte(key)); err == nil {
			_, err = order.Ed25519(d.books.Signer.PublicKey())
		}
		s.Check("ssh_key_file", err)
	}
}

func (d *Daemon) configureListeners(s *cashier.Settings) {
	cfg := d.cfg
	_, _, err := net.SplitHostPort(cfg.Metrics)
	s.Want(cfg.Metrics == "" || err == nil, "metrics", "host:port", cfg.Metrics)
	host, _, err := net.SplitHostPort(cfg.Listen)
	s.Want(err == nil && (cfg.CertFile != "" || cashier.IsLoopback(host)), "listen", "host:port, on loopback unless there is a cert_file", cfg.Listen)
	if cfg.CertFile != "" || cfg.KeyFile != "" {
		d.certificate, err = tlsca.LoadPair("", cfg.CertFile, cfg.KeyFile)
		s.Check("certificate", err)
	}
}

func (d *Daemon) configureProviders(s *cashier.Settings) {
	cfg, taken := d.cfg, map[string]bool{"stripe": true, "bank": true, "chain": true}
	for _, c := range cfg.Programs {
		p := program.New(&c, s)
		s.Want(!taken[p.Name()], "pay.name", "a name that no other provider has", p.Name())
		d.providers, taken[p.Name()] = append(d.providers, p), true
	}
	if cfg.Stripe != nil {
		s.URL("url", cfg.URL)
		d.stripe = stripe.New(cfg.Stripe, s)
		d.providers = append(d.providers, d.stripe)
	}
	if cfg.Bank != nil {
		d.bank = bank.New(cfg.Bank, s)
		d.providers = append(d.providers, d.bank)
	}
	if cfg.Chain != nil {
		d.chain = evm.New(cfg.Chain, s)
		d.providers = append(d.providers, d.chain)
	}
	s.Want(len(d.providers) > 0, "stripe, bank, chain, pay", "at least one of these blocks", "none")
}
