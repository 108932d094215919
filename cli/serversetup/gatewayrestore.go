package serversetup

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/provision"
)

// restoreGateway sets a gateway up beside a restored server, and adds its token to tokensFile. Its failure
// must not hold up the ledger's restore, so it leaves no file behind.
func (m *Machine) restoreGateway(ctx context.Context, r Restoration, server provision.Config, caFile, tokensFile string) (err error) {
	dir := filepath.Dir(m.GatewayConfigPath())
	if _, err := os.Lstat(dir); err == nil {
		return errors.New(dir + " is there already")
	}
	defer func() {
		if err != nil {
			m.RunsGateway = false
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	tokenName := "gateway-" + r.Operator.Name
	switch domain := server.Get("first_gateway.domain"); {
	case len(r.Settings.Gateways) > 0:
		return m.writeSavedGateway(ctx, r, tokenName, caFile, tokensFile)
	case domain != "":
		gateway := &Gateway{Domain: domain, ACMEEmail: server.Get("first_gateway.acme_email"), Check: r.CheckGateway}
		return m.writeGateway(ctx, gateway, tokenName, caFile, tokensFile)
	}
	return errors.New("the backup has no gateway's settings")
}

// writeSavedGateway takes the settings of the gateway with this server's name, or else of the first that reported.
func (m *Machine) writeSavedGateway(ctx context.Context, r Restoration, tokenName, caFile, tokensFile string) error {
	saved := r.Settings.Gateways[0]
	if i := slices.IndexFunc(r.Settings.Gateways, func(g provision.Gateway) bool { return g.Name == m.Name }); i >= 0 {
		saved = r.Settings.Gateways[i]
	}
	place := Invitation{Server: m.Server, Gateway: &GatewayInvitation{URL: m.URL()}}
	if saved.Name == m.Name && !m.HasMoved(r.Settings) {
		config, err := saved.Parse()
		if err != nil {
			return err
		}
		host, _, _ := net.SplitHostPort(config.Get("advertise")) // the check reports a fault
		isServer := func(server string) bool { return strings.Contains(server, "//"+net.JoinHostPort(host, "")) }
		if !slices.ContainsFunc(r.Settings.Servers, isServer) { // a public address stays
			place.Address = host
		}
		place.Gateway.Coordinates = saved.Coordinates
	}
	secret, token, err := access.New(tokenName, access.Gateway, "")
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	dir := filepath.Dir(m.GatewayConfigPath())
	if err := m.writeDir(dir, gatewayService, map[string][]byte{"ca.pem": ca}); err != nil {
		return err
	}
	files := &joulev1.GatewayFiles{Config: saved.Config, Files: saved.Files, Token: secret}
	if err := m.configureGateway(dir, filepath.Join(dir, "ca.pem"), place, files); err != nil {
		return err
	}
	if err := r.CheckGateway(ctx, m.GatewayConfigPath()); err != nil {
		return err
	}
	if uid, gid, ok := m.serviceUser(gatewayService); ok {
		if err := chownAll(dir, uid, gid); err != nil {
			return err
		}
	}
	m.RunsGateway, m.GatewaySource = true, saved.Name
	return access.Append(tokensFile, token)
}
