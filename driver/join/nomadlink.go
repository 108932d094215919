package join

import (
	"context"

	"github.com/zclconf/go-cty/cty"

	"github.com/joulecloud/joule/driver/hostcall"
)

// nomadLinkAddress has a port below 1024, so that no other user can listen there and pose as Nomad's server
// while hostd restarts.
const nomadLinkAddress = "127.0.0.1:647"

// chooseNomadRoute asks the servers how the Nomad client is to connect. If they offer the link, it turns that
// on in hostd.hcl.
func (s *setup) chooseNomadRoute(ctx context.Context) (err error) {
	request := s.cluster.Request("GetNomadClient")
	request.CanLink = true
	s.nomad, err = hostcall.Call(ctx, s.cluster, hostcall.API.GetNomadClient, request)
	if err != nil {
		return err
	}
	if !s.nomad.Link {
		return reachNomad(ctx, s.nomad.Servers)
	}
	if s.cfg.NomadLink == "" {
		file, err := readConfig()
		if err != nil {
			return err
		}
		file.Body().SetAttributeValue("nomad_link", cty.StringVal(nomadLinkAddress))
		if err := s.put(ConfigFile, file.Bytes(), 0o644); err != nil {
			return err
		}
		s.cfg.NomadLink = nomadLinkAddress
	}
	s.nomad.Servers = []string{s.cfg.NomadLink}
	return nil
}
