package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// soonPrints repeats a command until it prints what matches the pattern.
func (m *newMachine) soonPrints(line, pattern string) {
	m.Helper()
	testkit.Until(m, 2*serversLimit, pattern+" from joule "+line, func() bool {
		out, _ := m.command(line).CombinedOutput()
		return regexp.MustCompile("(?s)" + pattern).Match(out)
	})
}

func (m *newMachine) startGateway() (kill func()) {
	return m.startCommand("gateway --config etc/gateway/gateway.hcl")
}

func TestGatewaysJoinAndLeave(t *testing.T) {
	if testing.Short() {
		t.Skip("starts servers and gateways")
	}
	t.Parallel()
	fresh := func() *newMachine {
		m := &newMachine{T: t, dir: t.TempDir()}
		m.port, m.raftPort = m.freePort(), m.freePort()
		return m
	}
	const token = `ey\S{100,}`
	first, edge, second := fresh(), fresh(), fresh()
	first.prints(0, "server init --name s1 --address 127.0.0.1 --domain run.example --nomad http://127.0.0.1:"+first.freePort()+first.flags(), "admin, with the token")
	own := strings.NewReplacer(":80", ":"+first.freePort(), ":7436", ":"+first.freePort()).Replace(string(first.read("etc/gateway/gateway.hcl")))
	first.ok(os.WriteFile(filepath.Join(first.dir, "etc/gateway/gateway.hcl"), []byte(own), 0o600))
	killFirst := first.start()
	first.awaitVoters(1)
	first.startGateway()
	first.soonPrints("gateway list", "s1 +connected")

	first.prints(2, "gateway invite edge --address 127.0.0.1 --coordinates 91,0", `--coordinates: .*"91,0"`)
	first.prints(2, "gateway invite edge --address 127.0.0.1 --like etc/server.hcl", "--like: .* no gateway's configuration")
	first.prints(2, "gateway invite a/b --address 127.0.0.1", `NAME: .*"a/b"`)
	first.prints(5, "gateway invite s1 --address 127.0.0.1", "named s1 is connected")

	// A gateway gets another's settings and certificate, and nothing of the servers'.
	first.prints(0, "tls cert create run --dns *.run.example", "run.pem")
	https := "127.0.0.1:" + first.freePort()
	like := fmt.Sprintf("domain = \"run.example\"\nhttps = %q\nadvertise = %[1]q\ncertificate {\n cert_file = \"run.pem\"\n key_file = \"run-key.pem\"\n}\n", https)
	first.ok(os.WriteFile(filepath.Join(first.dir, "like.hcl"), []byte(like), 0o600))
	invitation := first.prints(0, "gateway invite edge --address 127.0.0.1 --like like.hcl --coordinates 35.7,139.7", token)
	first.prints(0, "gateway list", "edge +invited")
	edge.prints(2, "gateway join "+invitation[:200]+" --dir etc", "TOKEN: .*200 characters")
	edge.prints(2, "server join "+invitation+edge.flags(), "TOKEN: ")
	edge.prints(0, "gateway join "+invitation+" --dir etc --bind 127.0.0.1", "edge at 127.0.0.1.*DNS")
	second.prints(2, "gateway join "+invitation+" --dir etc", "was used")
	files, err := filepath.Glob(filepath.Join(edge.dir, "etc", "*", "*"))
	edge.ok(err)
	if got := strings.ReplaceAll(strings.Join(files, " "), edge.dir+"/etc/gateway/", ""); got != "ca.pem gateway.hcl run-key.pem run.pem token" {
		t.Errorf("the gateway has the files %s", got)
	}
	killEdge := edge.startGateway()
	first.soonPrints("status", "2 of 2 gateways connected")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(first.read("joule-ca.pem"))
	conn, err := tls.Dial("tcp", https, &tls.Config{RootCAs: roots, ServerName: "shop--acme.run.example"})
	edge.ok(err)
	edge.ok(conn.Close())
	first.soonPrints("gateway list", "edge +connected[^\n]*no host serves")
	killEdge()
	first.soonPrints("status", "1 of 2 gateways connected.*Gateway edge isn't connected")

	// A backup has the gateways' settings, also after a restart during which a gateway is down.
	restore := func(pattern string) *newMachine {
		m := fresh()
		first.prints(0, "operator snapshot save "+m.path("joule.backup"), "saved")
		m.prints(0, "server restore joule.backup --name edge --address 127.0.0.1 --recovery-key-file "+first.path("joule-recovery.key")+m.flags(), pattern)
		return m
	}
	testkit.Until(t, 2*serversLimit, "a scheduled backup with the gateway", func() bool {
		m := fresh()
		out, _ := m.command("server restore " + first.path("data.backups") + " --name s1 --address 127.0.0.1 --recovery-key-file " + first.path("joule-recovery.key") + m.flags()).CombinedOutput()
		time.Sleep(time.Second)
		return regexp.MustCompile("other gateways +edge").Match(out)
	})
	killFirst()
	first.start()
	first.awaitVoters(1)
	restored := restore("joule gateway --config.*other gateways +s1.*NEW ADDRESS .*127.0.0.1:" + first.port)
	if !bytes.Equal(restored.read("etc/gateway/run-key.pem"), first.read("run-key.pem")) || !bytes.Contains(restored.read("etc/gateway/gateway.hcl"), []byte(https)) {
		t.Errorf("the restored gateway lacks its certificate or port:\n%s", restored.read("etc/gateway/gateway.hcl"))
	}

	// Removal ends the access of an invited gateway, and of the first one, whose token is in the tokens_file.
	first.prints(2, "gateway remove edge", "--yes")
	first.prints(3, "gateway remove nobody --yes", `no gateway "nobody"`)
	for name, m := range map[string]*newMachine{"edge": edge, "s1": first} {
		first.prints(0, "gateway remove "+name+" --yes", "is removed")
		first.soonPrints("whoami --token-file "+filepath.Join(m.dir, "etc/gateway/token"), "is revoked")
	}
	first.prints(0, "gateway list", "no gateway is connected or invited")
	if config := restore("joule gateway --config").read("etc/gateway/gateway.hcl"); bytes.Contains(config, []byte(https)) {
		t.Errorf("a removed gateway's settings were restored:\n%s", config)
	}

	// A new server gets a gateway with the settings of `server init`.
	invitation = first.prints(0, "server invite edge --address 127.0.0.1", token)
	second.prints(0, "server join "+invitation+second.flags(), "joule gateway --config")
	if config := second.read("etc/gateway/gateway.hcl"); !regexp.MustCompile(`(?s)name += "edge".*advertise += "127.0.0.1:7436".*domain += "run.example"`).Match(config) {
		t.Errorf("the new server's gateway has\n%s", config)
	}
	first.prints(0, "whoami --token-file "+filepath.Join(second.dir, "etc/gateway/token"), `gateway\.\w+\.edge`)
}
