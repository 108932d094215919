package serversetup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/provision"
	"github.com/joulecloud/joule/settlement/textfile"
)

// DefaultGatewayConfig is where the Debian package's unit expects gateway.hcl.
const DefaultGatewayConfig = "/etc/joule/gateway/gateway.hcl"

// GatewayInvitation is the part of an invitation that is for a gateway.
type GatewayInvitation struct {
	URL         string    `json:"url"` // of the server that keeps the gateway's files
	Secret      string    `json:"secret"`
	Coordinates []float64 `json:"coordinates,omitempty"`
}

// ParseGatewayInvitation is ParseInvitation for a token that invites only a gateway.
func ParseGatewayInvitation(text string) (Invitation, error) {
	i, _ := textfile.FindToken[Invitation](text)
	text = textfile.Trim(text)
	if i.Gateway == nil || i.Address == "" || !strings.HasPrefix(i.Gateway.URL, "https://") {
		return i, fmt.Errorf("want all that `joule gateway invite` printed, got %d characters that begin with %.12q", len(text), text)
	}
	return i, nil
}

// GatewayMachine returns a machine for JoinGateway alone, which writes the gateway's files into dir/gateway.
func GatewayMachine(dir, bind string) *Machine {
	return &Machine{ConfigPath: filepath.Join(dir, filepath.Base(DefaultConfig)), Bind: bind}
}

// JoinGateway sets up the gateway that an invitation is for. After a failure, no file of it is left.
func (m *Machine) JoinGateway(ctx context.Context, i Invitation, check func(ctx context.Context, configPath string) error) error {
	dir := filepath.Dir(m.GatewayConfigPath())
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("%w: if this machine's gateway is to be replaced, move that directory away", err)
	}
	if err := m.fillGatewayDir(ctx, dir, i, check); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	m.RunsGateway = true
	return nil
}

func (m *Machine) fillGatewayDir(ctx context.Context, dir string, i Invitation, check func(context.Context, string) error) error {
	caFile := ""
	if i.CA != "" {
		caFile = filepath.Join(dir, "ca.pem")
		if err := writeNew(caFile, []byte(i.CA)); err != nil {
			return err
		}
	}
	inviter, err := client.DialOperator(i.Gateway.URL, caFile)
	if err != nil {
		return err
	}
	files, err := inviter.AcceptGatewayInvitation(ctx, &joulev1.AcceptServerInvitationRequest{Secret: i.Gateway.Secret})
	if err != nil {
		return err
	}
	err = m.configureGateway(dir, caFile, i, files)
	if err == nil {
		err = check(ctx, m.GatewayConfigPath())
	}
	if err != nil {
		return fmt.Errorf("%w\nthe token is used up: `joule gateway invite` makes another", err)
	}
	if uid, gid, ok := m.serviceUser(gatewayService); ok {
		return chownAll(dir, uid, gid)
	}
	return nil
}

// configureGateway writes this gateway's own keys, and then the shared ones with their files.
func (m *Machine) configureGateway(dir, caFile string, i Invitation, files *joulev1.GatewayFiles) error {
	store := func(name string, content []byte) (string, error) { return storeIn(dir, name, content) }
	tokenFile, err := store("token", []byte(files.Token+"\n"))
	if err != nil {
		return err
	}
	config := provision.NewConfig()
	config.Set("name", i.Name)
	config.SetList("servers", slices.Compact(slices.Sorted(slices.Values(append(files.Servers, i.Gateway.URL)))))
	config.Set("ca_file", caFile)
	config.Set("token_file", tokenFile)
	if len(i.Gateway.Coordinates) > 0 {
		config.SetNumbers("coordinates", i.Gateway.Coordinates)
	}
	if err := config.Unpack(&joulev1.ServerFiles{Config: files.Config, Files: files.Files}, store); err != nil {
		return err
	}
	config.Set("advertise", withHost(config.Get("advertise"), i.Address))
	for _, key := range []string{"http", "https", "hosts"} {
		listen := listenAddress(config.Get(key), m.Bind)
		config.Set(key, listen)
		if listen == "" || !m.Supervised() { // the operator can then change the ports before the first start
			continue
		}
		if err := checkFree(listen); err != nil {
			return fmt.Errorf("%s: the gateway can't %w", key, err)
		}
	}
	return writeNew(m.GatewayConfigPath(), config.Bytes())
}

// listenAddress moves another gateway's address to this machine. A loopback address stays, since its port
// isn't meant for the public.
func listenAddress(address, bind string) string {
	host, _, _ := net.SplitHostPort(address)
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		return address
	}
	return withHost(address, bind)
}

// withHost replaces the host of host:port. It returns "" for anything else.
func withHost(address, host string) string {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// StartGateway is Start for a machine that only runs a gateway.
func (m *Machine) StartGateway(ctx context.Context) (bool, error) {
	return m.enable(ctx, gatewayService)
}
