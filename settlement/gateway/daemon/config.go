// Package daemon runs a gateway by its configuration, gateway.hcl.
package daemon

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclsimple"

	"github.com/joulecloud/joule/internal/geo"
	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Config is gateway.hcl.
type Config struct {
	Name   string `hcl:"name,optional"` // the machine's, unless it is set
	Domain string `hcl:"domain"`        // below which services have their addresses

	HTTPS     string `hcl:"https,optional"`     // listen address for users; needs a certificate or acme
	HTTP      string `hcl:"http,optional"`      // the same without TLS; redirects to https if that is set
	Hosts     string `hcl:"hosts,optional"`     // listen address for hosts' tunnels; by default that of https
	Advertise string `hcl:"advertise"`          // host:port of that, as hosts dial it
	Metrics   string `hcl:"metrics,optional"`   // for Prometheus, to whoever reaches it; none unless it is set
	LogLevel  string `hcl:"log_level,optional"` // debug, info, warn, error
	LogFormat string `hcl:"log_format,optional"`

	TCP   []string `hcl:"tcp,optional"`   // listen addresses for users of TCP services
	MySQL []string `hcl:"mysql,optional"` // the same for MySQL's clients, which wait for a greeting

	Servers   []string `hcl:"servers"` // all settlement servers
	CAFile    string   `hcl:"ca_file,optional"`
	TokenFile string   `hcl:"token_file,optional"` // of role gateway; needed where the servers have tokens

	// Coordinates are the latitude and longitude, by which the servers refute hosts' countries.
	Coordinates []float64 `hcl:"coordinates,optional"`

	// TrustNames gives a service any domain that it claims, without a proof in DNS.
	TrustNames bool `hcl:"trust_names,optional"`
	// TrustedProxies are addresses and networks whose X-Forwarded-* headers are believed.
	TrustedProxies []string `hcl:"trusted_proxies,optional"`

	Certificates []CertificateConfig `hcl:"certificate,block"`
	ACME         *ACMEConfig         `hcl:"acme,block"`
	Limits       *LimitsConfig       `hcl:"limits,block"`

	path string // of the file; "": it wasn't loaded from one
}

// CertificateConfig is a certificate with its key. Both are read again when they change.
type CertificateConfig struct {
	CertFile string `hcl:"cert_file"`
	KeyFile  string `hcl:"key_file"`
}

// LimitsConfig is the limits block (see gateway.Limits). Keys that are left out keep their
// defaults.
type LimitsConfig struct {
	Wait           string `hcl:"wait,optional"`
	Waiting        *int   `hcl:"waiting,optional"`
	ClientRequests *int   `hcl:"client_requests,optional"`
	KeepBytes      *int   `hcl:"keep_bytes,optional"`
	KeptBytes      *int   `hcl:"kept_bytes,optional"`
	HeaderBytes    *int   `hcl:"header_bytes,optional"`
	HeaderTime     string `hcl:"header_time,optional"`
	Stall          string `hcl:"stall,optional"`
	Idle           string `hcl:"idle,optional"`
}

// Load reads a file and validates it.
func Load(path string) (Config, error) {
	cfg := Config{LogLevel: "info", LogFormat: "text", path: path}
	cfg.Name, _ = os.Hostname()
	text, err := textfile.ReadConfig(path, textfile.ConfigMax)
	if err == nil {
		err = hclsimple.Decode(path, text, nil, &cfg)
	}
	if err != nil {
		return cfg, fmt.Errorf("read configuration: %w", err)
	}
	if err := cfg.Validate(); err != nil {
		return cfg, fmt.Errorf("configuration %s:\n%w", path, err)
	}
	return cfg, nil
}

// hasCertificates reports whether the gateway can serve HTTPS.
func (c *Config) hasCertificates() bool { return len(c.Certificates) > 0 || c.ACME != nil }

// Validate reports every fault at once, each naming the field and the value.
func (c *Config) Validate() error {
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.Name == "" || strings.ContainsAny(c.Name, " \t\n/") {
		fault("name: want a word without spaces and slashes, got %q", c.Name)
	}
	if !isDomain(c.Domain) {
		fault("domain: want a domain such as run.example.com, got %q", c.Domain)
	}
	for _, f := range []struct{ name, addr string }{{"https", c.HTTPS}, {"http", c.HTTP}, {"hosts", c.Hosts}, {"metrics", c.Metrics}} {
		if _, _, err := net.SplitHostPort(f.addr); f.addr != "" && err != nil {
			fault("%s: want host:port or :port, got %q", f.name, f.addr)
		}
	}
	if host, port, err := net.SplitHostPort(c.Advertise); err != nil || host == "" || port == "" || port == "0" {
		fault("advertise: want host:port that hosts can dial, got %q", c.Advertise)
	}
	switch {
	case c.HTTPS == "" && c.HTTP == "":
		fault("https, http: want one of them at the least: it is where users come")
	case c.HTTPS != "" && !c.hasCertificates():
		fault("https: needs a certificate or an acme block")
	case c.HTTPS == "" && c.Hosts == "":
		fault("hosts: required where there is no https, whose port hosts could share")
	}
	if len(c.Servers) == 0 {
		fault("servers: want the settlement servers, such as [\"https://s1:7433\"]")
	}
	for i, s := range c.Servers {
		if u, err := url.Parse(s); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			fault("servers[%d]: want http://host:port or https://host:port, got %q", i, s)
		}
	}
	if _, err := geo.PointOf(c.Coordinates); err != nil && len(c.Coordinates) > 0 {
		fault("coordinates: %v", err)
	}
	if _, err := c.Logger(io.Discard); err != nil {
		errs = append(errs, err)
	}
	_, err := c.Limits.limits()
	_, proxiesErr := c.proxies()
	return textfile.Join(append(errs, err, proxiesErr, c.checkTCP("tcp", c.TCP), c.checkTCP("mysql", c.MySQL), c.ACME.validate())...)
}

// proxies returns the trusted proxies, or every fault of the list.
func (c *Config) proxies() (gateway.TrustedProxies, error) {
	var out gateway.TrustedProxies
	var errs []error
	for i, s := range c.TrustedProxies {
		network, _ := netip.ParsePrefix(s)
		if a, err := netip.ParseAddr(s); err == nil {
			network = netip.PrefixFrom(a, a.BitLen())
		}
		if a := network.Addr(); a.Is4In6() { // the gateway compares such peers as IPv4
			network = netip.PrefixFrom(a.Unmap(), network.Bits()-96)
		}
		if !network.IsValid() {
			errs = append(errs, fmt.Errorf("trusted_proxies[%d]: want an address or a network such as 10.0.0.0/8, got %q", i, s))
		}
		out = append(out, network)
	}
	return out, textfile.Join(errs...)
}

func isDomain(s string) bool {
	labels := strings.Split(strings.ToLower(s), ".")
	for _, l := range labels {
		if l == "" || len(l) > 63 || l[0] == '-' || l[len(l)-1] == '-' || strings.Trim(l, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
			return false
		}
	}
	return len(s) <= 60 // with three labels before it, a name has 253 bytes at most
}

// limits returns the limits, or every fault of the block. A nil block has every default.
func (c *LimitsConfig) limits() (gateway.Limits, error) {
	l := gateway.DefaultLimits()
	if c == nil {
		return l, nil
	}
	var errs []error
	kept := int(l.KeptBytes)
	for _, f := range []struct {
		name     string
		given    *int
		into     *int
		min, max int
	}{
		{"waiting", c.Waiting, &l.Waiting, 0, 1 << 20}, {"client_requests", c.ClientRequests, &l.ClientRequests, 1, 1 << 20},
		{"keep_bytes", c.KeepBytes, &l.KeepBytes, 0, 16 << 20}, {"kept_bytes", c.KeptBytes, &kept, 0, 64 << 30},
		{"header_bytes", c.HeaderBytes, &l.HeaderBytes, 4 << 10, 1 << 20},
	} {
		if f.given == nil {
			continue
		}
		if *f.given < f.min || *f.given > f.max {
			errs = append(errs, fmt.Errorf("limits: %s: want %d to %d, got %d", f.name, f.min, f.max, *f.given))
		}
		*f.into = *f.given
	}
	l.KeptBytes = int64(kept)
	for _, f := range []struct {
		name, given string
		into        *time.Duration
		min, max    time.Duration
	}{
		{"wait", c.Wait, &l.Wait, 0, 10 * time.Minute}, {"header_time", c.HeaderTime, &l.HeaderTime, 100 * time.Millisecond, time.Minute},
		{"stall", c.Stall, &l.Stall, time.Second, time.Hour}, {"idle", c.Idle, &l.Idle, time.Second, time.Hour},
	} {
		if f.given == "" {
			continue
		}
		d, err := time.ParseDuration(f.given)
		if err != nil || d < f.min || d > f.max {
			errs = append(errs, fmt.Errorf("limits: %s: want a duration of %s to %s, got %q", f.name, f.min, f.max, f.given))
		}
		*f.into = d
	}
	return l, errors.Join(errs...)
}

// Logger returns the log that the configuration asks for.
func (c *Config) Logger(out io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.LogLevel)); err != nil {
		return nil, fmt.Errorf("log_level: want debug, info, warn or error, got %q", c.LogLevel)
	}
	opts := &slog.HandlerOptions{Level: level}
	switch c.LogFormat {
	case "json":
		return slog.New(slog.NewJSONHandler(out, opts)), nil
	case "text":
		return slog.New(slog.NewTextHandler(out, opts)), nil
	}
	return nil, fmt.Errorf("log_format: want text or json, got %q", c.LogFormat)
}

// token reads the servers' token; "" where none is configured.
func (c *Config) token() (string, error) {
	if c.TokenFile == "" {
		return "", nil
	}
	return access.ReadToken(c.TokenFile)
}

// pairs reads the certificates.
func (c *Config) pairs() ([]*tlsca.Pair, error) {
	var out []*tlsca.Pair
	var errs []error
	for i, f := range c.Certificates {
		p, err := tlsca.LoadPair(fmt.Sprintf("certificate[%d].", i), f.CertFile, f.KeyFile)
		out, errs = append(out, p), append(errs, err)
	}
	return out, textfile.Join(errs...)
}

// CheckFiles reads every file that the configuration names, as a start does.
func (c *Config) CheckFiles() error {
	_, tokenErr := c.token()
	_, certErr := c.pairs()
	_, acmeErr := c.ACME.roots()
	return errors.Join(tokenErr, certErr, acmeErr)
}
