// Package nomadtest runs a real Nomad server with ACLs, for tests.
package nomadtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Wait is how long Nomad may take for anything that a test waits for.
const Wait = 90 * time.Second

const agentConfig = `
data_dir             = "%s/data"
bind_addr            = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
ports {
  http = %s
  rpc  = %s
  serf = %s
}
server {
  enabled          = true
  bootstrap_expect = 1
  heartbeat_grace  = "1h"

  failover_heartbeat_ttl = "1h"
}
acl {
  enabled = true
}
consul {
  auto_advertise   = false
  server_auto_join = false
}
`

const tlsConfig = `
tls {
  rpc                    = true
  verify_server_hostname = true
  ca_file                = "joule-ca.pem"
  cert_file              = "nomad.pem"
  key_file               = "nomad-key.pem"
}
`

// Server is a Nomad cluster of one server, which ends with its test.
type Server struct {
	Program string
	Dir     string // where the program runs
	URL     string // of the HTTP API, after Start
	RPC     string // the address, after Start

	t *testing.T
}

// New prepares a server. It skips a short test, and one that finds no Nomad on PATH or in build/bin.
func New(t *testing.T) *Server {
	if testing.Short() {
		t.Skip("starts Nomad")
	}
	program, err := exec.LookPath("nomad")
	if err != nil {
		dir, _ := os.Getwd()
		program = dir[:strings.LastIndex(dir, "/settlement/")+1] + "build/bin/nomad"
	}
	if _, err := os.Stat(program); err != nil {
		t.Skip("needs Nomad: make tools")
	}
	return &Server{Program: program, Dir: t.TempDir(), t: t}
}

// Command returns a command of Nomad's that runs in Dir.
func (s *Server) Command(args string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), s.Program, strings.Fields(args)...)
	cmd.Dir, cmd.Env = s.Dir, []string{"TMPDIR=" + s.Dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// Start starts the agent with additional configuration. It doesn't wait until the agent is ready.
func (s *Server) Start(extra string) {
	var ports [3]string
	for i := range ports {
		addr, err := loopback.Reserve()
		testkit.NoError(s.t, err)
		_, ports[i], _ = strings.Cut(addr, ":")
	}
	s.URL, s.RPC = "http://127.0.0.1:"+ports[0], "127.0.0.1:"+ports[1]
	config := fmt.Sprintf(agentConfig, s.Dir, ports[0], ports[1], ports[2]) + extra
	testkit.NoError(s.t, os.WriteFile(filepath.Join(s.Dir, "agent.hcl"), []byte(config), 0o600))
	agent := s.Command("agent -config agent.hcl")
	testkit.NoError(s.t, agent.Start())
	s.t.Cleanup(func() { _ = agent.Wait() })
}

// StartWithTLS is Start with mutual TLS for RPC, as the cluster's own Nomad has it.
func (s *Server) StartWithTLS() tlsca.Files {
	ca, err := tlsca.CreateCA(s.Dir, "test", tlsca.CAValidity)
	testkit.NoError(s.t, err)
	cert, err := tlsca.CreateCert(s.Dir, ca.CertFile, ca.KeyFile, tlsca.CertOptions{Name: "nomad", Role: "server.global.nomad", Validity: tlsca.CertValidity})
	testkit.NoError(s.t, err)
	s.Start(tlsConfig)
	return tlsca.Files{CA: ca.CertFile, Cert: cert.CertFile, Key: cert.KeyFile}
}

// Bootstrap returns a management token and a client that uses it, once the server can store variables.
func (s *Server) Bootstrap() (*api.Client, string) {
	client, err := api.NewClient(&api.Config{Address: s.URL})
	testkit.NoError(s.t, err)
	var token *api.ACLToken
	testkit.Eventually(s.t, Wait, "a management token", func() error {
		token, _, err = client.ACLTokens().Bootstrap(nil)
		return err
	})
	client.SetSecretID(token.SecretID)
	testkit.Eventually(s.t, Wait, "the keyring", func() error {
		keys, _, err := client.Keyring().List(nil)
		if err == nil && len(keys) == 0 {
			return errors.New("it is empty")
		}
		return err
	})
	return client, token.SecretID
}
