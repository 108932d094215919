package provision

import (
	"errors"
	"fmt"

	"github.com/zclconf/go-cty/cty"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// gatewayOwnKeys are the keys of gateway.hcl that a gateway doesn't pass on. It passes advertise on for the sake of its port.
var gatewayOwnKeys = []string{"name", "servers", "ca_file", "token_file", "coordinates"}

// DefaultGateway returns the settings that `joule server init --domain` gives a gateway.
func DefaultGateway(domain, acmeEmail string) Config {
	c := NewConfig()
	c.Set("domain", domain)
	c.Set("http", ":80")
	if acmeEmail == "" {
		c.Set("hosts", ":7436")
		c.Set("advertise", ":7436")
		return c
	}
	c.Set("https", ":443")
	c.Set("advertise", ":443")
	c.Set("acme.email", acmeEmail)
	c.Set("acme.storage", "/var/lib/joule-gateway")
	return c
}

// PackGateway is Pack for a gateway.hcl.
func (c Config) PackGateway() (*joulev1.GatewayFiles, error) {
	packed, err := c.packWithout(gatewayOwnKeys)
	return &joulev1.GatewayFiles{Config: packed.Config, Files: packed.Files}, err
}

// SetNumbers sets a key to a list of numbers.
func (c Config) SetNumbers(key string, values []float64) {
	var list []cty.Value
	for _, v := range values {
		list = append(list, cty.MustParseNumberVal(fmt.Sprint(v)))
	}
	c.set(key, cty.TupleVal(list))
}

// InviteGateway keeps a new gateway's files for an hour.
func (p *Provisioner) InviteGateway(r *joulev1.GatewayFiles) (*joulev1.InviteServerResponse, error) {
	if r.Token == "" {
		return nil, errors.New("token: required")
	}
	files := &joulev1.GatewayFiles{Config: r.Config, Files: r.Files, Token: r.Token}
	if len(files.Config) == 0 {
		server, err := ReadConfig(p.configPath)
		if err != nil {
			return nil, err
		}
		if server.Get("first_gateway.domain") == "" {
			return nil, errors.New("the cluster has no gateway settings yet: give --domain, or --like with another gateway's file")
		}
		files.Config = DefaultGateway(server.Get("first_gateway.domain"), server.Get("first_gateway.acme_email")).Bytes()
	}
	return p.gateways.add(files, p.url)
}

// TakeGateway is Take for a gateway's invitation.
func (p *Provisioner) TakeGateway(secret string) *joulev1.GatewayFiles {
	return p.gateways.take(secret)
}
