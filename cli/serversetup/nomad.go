package serversetup

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"uuid"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/provision"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// The Nomad server of the Debian package. Its unit has the same paths.
const (
	nomadProgram   = "/usr/lib/joule/nomad"
	nomadConfigDir = "/etc/joule/nomad-server"
	nomadDataDir   = "/var/lib/joule-nomad-server"

	nomadHTTPPort   = 4646
	nomadRPCPort    = 4647
	nomadGossipPort = 4648
)

// The files of Nomad's servers, which all settlement servers have and pass on.
const (
	nomadCA        = "nomad-ca.pem"
	nomadCert      = "nomad-server.pem"
	nomadKey       = "nomad-server-key.pem"
	nomadGossipKey = "nomad-gossip.key"
)

// sharedNomadConfig is the part of server.hcl for the cluster's own Nomad. Joining servers store the
// files, and rewrite their paths.
const sharedNomadConfig = `
nomad_token_file = "nomad.token"

nomad_server {
  cert_file       = "` + nomadCert + `"
  key_file        = "` + nomadKey + `"
  gossip_key_file = "` + nomadGossipKey + `"
}

nomad_clients {
  direct    = false
  ca_file   = "` + nomadCA + `"
  cert_file = "nomad-client.pem"
  key_file  = "nomad-client-key.pem"
}
`

const nomadAgentConfig = `# Written by joule server init or join. After a change: systemctl restart joule-nomad
name                 = %[1]q
data_dir             = %[2]q
disable_update_check = true

addresses {
  http = "127.0.0.1"
  rpc  = %[3]q
  serf = %[3]q
}
advertise {
  http = "127.0.0.1"
  rpc  = %[4]q
  serf = %[4]q
}

server {
  enabled = true
  encrypt = %[5]q
  # Nodes' heartbeats pass through the settlement servers, which may all be down for any time. Those decide when a node is lost.
  heartbeat_grace        = "87600h"
  failover_heartbeat_ttl = "87600h"

  server_join {
    retry_join     = [%[6]s]
    retry_interval = "5s"
  }
  default_scheduler_config {
    preemption_config {
      system_scheduler_enabled = false
    }
  }
}

acl {
  enabled = true
}

tls {
  rpc                    = true
  verify_server_hostname = true
  ca_file                = %[7]q
  cert_file              = %[8]q
  key_file               = %[9]q
}

# All connections come from the settlement servers.
limits {
  http_max_conns_per_client = 0
  rpc_max_conns_per_client  = 0
}

consul {
  auto_advertise   = false
  server_auto_join = false
}
`

// nomadSetting matches the keys and blocks of server.hcl that describe a Nomad.
var nomadSetting = regexp.MustCompile(`(?m)^\s*nomad\w*\s*[={]`)

// namesNomad reports whether the operator has described a Nomad in a configuration.
func namesNomad(config provision.Config) bool { return nomadSetting.Match(config.Bytes()) }

// canRunNomad returns why this machine can't run the package's Nomad server, or nil.
func (m *Machine) canRunNomad() error {
	if !m.Supervised() {
		return errors.New("that needs systemd, the package joule-server and the default --config")
	}
	if _, err := os.Stat(nomadProgram); err != nil {
		return err
	}
	if _, err := os.Lstat(nomadConfigDir); err == nil {
		return fmt.Errorf("%s is there already: move it away", nomadConfigDir)
	}
	if data, _ := os.ReadDir(nomadDataDir); len(data) > 0 {
		return fmt.Errorf("%s isn't empty: move it away", nomadDataDir)
	}
	return checkFree(hostPort("127.0.0.1", nomadHTTPPort), hostPort(m.listenHost(), nomadRPCPort), hostPort(m.listenHost(), nomadGossipPort))
}

func checkFree(addresses ...string) error {
	for _, address := range addresses {
		ln, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		_ = ln.Close()
	}
	return nil
}

// addNomad adds the secrets of a new Nomad cluster to a server's files. Nomad gets a CA of its own, whose
// key is discarded with tempDir. So no certificate but the servers' two can ever open its RPC port.
func addNomad(files *joulev1.ServerFiles, tempDir string) error {
	ca, err := tlsca.CreateCA(tempDir, "Joule's Nomad", tlsca.CAValidity)
	if err != nil {
		return err
	}
	paths := map[string]string{nomadCA: ca.CertFile}
	for _, role := range []string{"server", "client"} {
		options := tlsca.CertOptions{Name: "nomad-" + role, Role: role + ".global.nomad", Validity: tlsca.CAValidity}
		made, err := tlsca.CreateCert(tempDir, ca.CertFile, ca.KeyFile, options)
		if err != nil {
			return err
		}
		paths[filepath.Base(made.CertFile)] = made.CertFile
		paths[filepath.Base(made.KeyFile)] = made.KeyFile
	}
	for name, path := range paths {
		files.Files[name], err = os.ReadFile(path)
		if err != nil {
			return err
		}
	}
	files.Files["nomad.token"] = []byte(uuid.NewV4().String() + "\n") // Nomad wants a token in the form of a UUID
	files.Files[nomadGossipKey] = []byte(base64.StdEncoding.EncodeToString(randomBytes(32)) + "\n")
	files.Config = append(files.Config, sharedNomadConfig...)
	return nil
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}

// writeNomad configures this machine's Nomad server, if the cluster has its own Nomad. peers are the Raft
// addresses of the other settlement servers.
func (m *Machine) writeNomad(peers []string) error {
	gossipKey, err := os.ReadFile(filepath.Join(m.filesDir(), nomadGossipKey))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := m.canRunNomad(); err != nil {
		return fmt.Errorf("each server of this cluster runs a Nomad server: %w", err)
	}
	advertise, err := m.advertisedIP()
	if err != nil {
		return err
	}
	var join []string
	for _, peer := range peers {
		host, _, _ := net.SplitHostPort(peer) // the server's check has validated retry_join
		join = append(join, fmt.Sprintf("%q", hostPort(host, nomadGossipPort)))
	}

	// Nomad runs as a user of its own, who can't read the settlement server's directory.
	files := map[string][]byte{}
	for _, name := range []string{nomadCA, nomadCert, nomadKey} {
		files[name], err = os.ReadFile(filepath.Join(m.filesDir(), name))
		if err != nil {
			return err
		}
	}
	files["server.hcl"] = fmt.Appendf(nil, nomadAgentConfig, m.Name, nomadDataDir, m.listenHost(), advertise, textfile.Trim(string(gossipKey)),
		strings.Join(join, ", "), filepath.Join(nomadConfigDir, nomadCA), filepath.Join(nomadConfigDir, nomadCert), filepath.Join(nomadConfigDir, nomadKey))
	if err := m.writeDir(nomadConfigDir, nomadService, files); err != nil {
		return err
	}
	m.RunsNomad = true
	if len(peers) > 0 {
		return nil
	}
	// This file is lost with Nomad's data, so a server that loses its disk doesn't start a second cluster.
	_ = os.Remove(nomadDataDir) // empty, if it exists
	return m.writeDir(nomadDataDir, nomadService, map[string][]byte{"first-server.env": []byte("BOOTSTRAP=-bootstrap-expect=1\n")})
}

// advertisedIP returns the address at which the other Nomad servers reach this one. Nomad would resolve a
// name itself, but Debian resolves a machine's own name to a loopback address.
func (m *Machine) advertisedIP() (string, error) {
	if net.ParseIP(m.Address) != nil {
		return m.Address, nil
	}
	candidates, _ := net.LookupIP(m.Address) // the name may not be in DNS yet
	candidates = append(candidates, net.ParseIP(m.Bind))
	own, err := net.InterfaceAddrs()
	if err != nil {
		return "", err
	}
	for _, addr := range own {
		if network, ok := addr.(*net.IPNet); ok {
			candidates = append(candidates, network.IP)
		}
	}
	for _, ip := range candidates {
		if ip.IsGlobalUnicast() {
			return ip.String(), nil
		}
	}
	return "", fmt.Errorf("--address: %s has no IP address that other Nomad servers could reach", m.Address)
}
