package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// NomadClientsConfig says how hosts' Nomad clients reach Nomad: through this server, or directly.
type NomadClientsConfig struct {
	Servers    []string `hcl:"servers,optional"` // default: as Nomad's servers know each other
	Region     string   `hcl:"region,optional"`  // default: Nomad's only one
	Datacenter string   `hcl:"datacenter,optional"`
	CAFile     string   `hcl:"ca_file,optional"`
	CertFile   string   `hcl:"cert_file,optional"` // every directly connected host gets it, with its key
	KeyFile    string   `hcl:"key_file,optional"`
	Direct     *bool    `hcl:"direct,optional"` // hosts may be set up to connect directly; default: true
}

// read returns what the block sets. It reads the files each time, so they can be renewed.
func (c *NomadClientsConfig) read() (*joulev1.NomadClient, error) {
	c = cmp.Or(c, &NomadClientsConfig{})
	out := &joulev1.NomadClient{Servers: c.Servers, Region: c.Region, Datacenter: cmp.Or(c.Datacenter, "dc1")}
	for i, addr := range c.Servers {
		if !isHostPort(addr) {
			return nil, fmt.Errorf("nomad_clients.servers[%d]: want host:port, got %q", i, addr)
		}
	}
	if c.CAFile+c.CertFile+c.KeyFile == "" {
		return out, nil
	}
	_, caErr := tlsca.ReadPool("nomad_clients.ca_file", c.CAFile)
	pair, err := tlsca.ReadPair("nomad_clients.", c.CertFile, c.KeyFile)
	if err := errors.Join(caErr, err); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(pair.Leaf.DNSNames, serverName.MatchString); i >= 0 {
		return nil, fmt.Errorf("nomad_clients.cert_file: %s is for %s, and would let every host pose as a server: want a client's", c.CertFile, pair.Leaf.DNSNames[i])
	}
	var errs [3]error
	out.CaPem, errs[0] = textfile.Read(c.CAFile)
	out.CertPem, errs[1] = textfile.Read(c.CertFile)
	out.KeyPem, errs[2] = textfile.Read(c.KeyFile)
	return out, errors.Join(errs[:]...)
}

// serverName matches the names by which Nomad's servers, and ours, recognise each other.
var serverName = regexp.MustCompile(`^(server|\*)\..+\.(nomad|internal)$`)

// newHosts implements server.NewHosts.
type newHosts struct {
	*nomad.Client
	cfg *NomadClientsConfig
}

func (n newHosts) NomadClient(ctx context.Context) (*joulev1.NomadClient, error) {
	out, err := n.cfg.read()
	if err != nil {
		return nil, err
	}
	found, err := n.ClientSettings(ctx)
	if len(out.Servers) == 0 {
		out.Servers = slices.Sorted(slices.Values(found.Servers))
	}
	out.Region, out.Acls = cmp.Or(out.Region, found.Region, "global"), found.ACLs
	return out, err
}
