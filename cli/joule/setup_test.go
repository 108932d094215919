package main

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/internal/devbucket"
	"github.com/joulecloud/joule/driver/join/invitation"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/loopback"
)

// newMachine is a directory with two free ports, on which a server is set up.
type newMachine struct {
	*testing.T
	dir, port, raftPort string
	stdin               string
}

func (m *newMachine) ok(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *newMachine) freePort() string {
	addr, err := loopback.Reserve()
	m.ok(err)
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func (m *newMachine) flags() string {
	return fmt.Sprintf(" --config etc/server.hcl --data-dir data --port %s --raft-port %s", m.port, m.raftPort)
}

func (m *newMachine) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(m.Context(), "joule", strings.Split(line, " ")...)
	cmd.Dir, cmd.Env = m.dir, []string{"HOME=" + m.dir, "JOULE_TIMEOUT=30s"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// prints runs a command, and returns what matches the pattern in its output.
func (m *newMachine) prints(exit int, line, pattern string) string {
	m.Helper()
	cmd := m.command(line)
	cmd.Stdin = strings.NewReader(m.stdin)
	out, _ := cmd.CombinedOutput()
	found := regexp.MustCompile("(?s)" + pattern).Find(out)
	if cmd.ProcessState.ExitCode() != exit || found == nil {
		m.Fatalf("joule %.200s: exit code %d, want %d and %s:\n%s", line, cmd.ProcessState.ExitCode(), exit, pattern, out)
	}
	return string(found)
}

func (m *newMachine) start() (kill func()) {
	return m.startCommand("server --config etc/server.hcl")
}

func (m *newMachine) startCommand(line string) (kill func()) {
	cmd := m.command(line)
	cmd.Stderr = m.Output()
	m.ok(cmd.Start())
	kill = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	m.Cleanup(kill)
	return kill
}

func (m *newMachine) awaitVoters(n int) {
	m.Helper()
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		out, _ := m.command("operator raft peers --output json").CombinedOutput()
		if bytes.Count(out, []byte(`"voter": true`)) == n && bytes.Count(out, []byte(`"healthy": true`)) == n && bytes.Contains(out, []byte(`"leader"`)) {
			return
		}
		if time.Since(began) > 2*serversLimit {
			m.Fatalf("no %d healthy voters:\n%s", n, out)
		}
	}
}

func TestInitJoinRenew(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	var machines []*newMachine
	for range 3 {
		m := &newMachine{T: t, dir: t.TempDir()}
		m.port, m.raftPort, machines = m.freePort(), m.freePort(), append(machines, m)
	}
	first := machines[0]
	first.ok(os.WriteFile(filepath.Join(first.dir, "nomad.token"), []byte("\ufeffsecret\r\n"), 0o644))
	initLine := "server init --name s1 --address 127.0.0.1 --nomad-token-file nomad.token" + first.flags()
	first.prints(2, "server init --address 127.0.0.1:7433"+first.flags(), "--address: .*without a port")
	first.prints(2, initLine+" --nomad nowhere", `nomad: .*"nowhere"`) // and leaves nothing in the way
	initLine += " --nomad http://127.0.0.1:" + first.freePort()
	first.prints(0, initLine, "admin, with the token joule-")
	first.prints(2, initLine, "is a server already")
	killFirst := first.start()
	first.awaitVoters(1)
	first.prints(0, "supplier create before-the-others", "created")

	var token string
	for i, m := range machines[1:] {
		if token != "" {
			m.prints(2, "server join "+token+m.flags(), "was used")
		}
		token = first.prints(0, fmt.Sprintf("server invite s%d --address 127.0.0.1", i+2), `ey\S{100,}`)
		m.prints(2, "server join "+token[:200]+m.flags(), "TOKEN: .*200 characters")
		m.prints(2, "server join "+token+" --config etc/server.hcl --data-dir data --port "+first.port, "address already in use") // and keeps the invitation
		m.prints(0, "server join "+token[:76]+"\r\n> "+token[76:]+m.flags(), fmt.Sprintf("s%d at https://127.0.0.1:%s", i+2, m.port))
		if text, err := os.ReadFile(filepath.Join(m.dir, "etc", "server", "nomad.token")); !bytes.HasPrefix(text, []byte("secret")) {
			t.Errorf("Nomad's token: %q, %v", text, err)
		}
		m.start()
	}
	first.awaitVoters(3)

	first.prints(0, "operator certs renew --days 800", `(s\d +valid until.*){3}`)
	for _, m := range machines {
		url := "https://127.0.0.1:" + m.port
		c, err := client.HTTPClient(url, filepath.Join(first.dir, "joule-ca.pem"))
		m.ok(err)
		resp, err := c.Get(url + "/livez")
		m.ok(err)
		m.ok(resp.Body.Close())
		if end := resp.TLS.PeerCertificates[0].NotAfter; time.Until(end) < 799*24*time.Hour {
			t.Errorf("%s serves a certificate that ends at %s", url, end)
		}
	}
	first.prints(0, "supplier show before-the-others", "before-the-others") // the command learns of the other servers
	killFirst()
	first.soonPrints("status", "using https://127.0.0.1.*Server s1 doesn't answer.*server +s[23]")
	first.prints(7, "status --addr https://127.0.0.1:"+first.port, "name another of its cluster with --addr: https://")
	first.prints(7, "operator certs renew --days 900 --timeout 5s", "s1 +NOT RENEWED.*1 of 3")
	first.prints(0, "operator certs renew --days 900 --file etc/server/cert.pem", "valid until")
	first.start()
	first.awaitVoters(3)
}

func TestInitTakesABucketAndSaysWhatRemains(t *testing.T) {
	t.Parallel()
	m := &newMachine{T: t, dir: t.TempDir()}
	m.port, m.raftPort = m.freePort(), m.freePort()
	m.ok(os.WriteFile(filepath.Join(m.dir, "s3.key"), []byte("secret"), 0o600))
	line := "server init --name s1 --address 127.0.0.1 --nomad http://127.0.0.1:" + m.freePort() + m.flags()
	m.prints(2, line+" --volumes https://s3.test/b", "both are required")
	line += " --s3-access-key lab --s3-secret-key-file s3.key"
	for flags, want := range map[string]string{
		"--volumes 10.0.0.1/b":                                        `--volumes: want .*"10.0.0.1/b"`,
		"--volumes s3://lab/b":                                        "volumes.s3.url: want https",
		"--volumes http://192.0.2.1/b":                                "volumes.s3.url: want https",
		"--volumes http://10.0.0.1/b --backup-to http://10.0.0.1/old": "backup.s3.url: want https",
	} {
		m.prints(2, line+" "+flags, want)
	}

	s3, _, err := devbucket.New("127.0.0.1", "lab", "secret")
	m.ok(err)
	store := httptest.NewServer(s3.Handler)
	defer store.Close()
	elsewhere := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Amz-Bucket-Region", "eu-central-1")
		w.WriteHeader(http.StatusMovedPermanently)
	}))
	defer elsewhere.Close()
	bucket := store.URL + "/volumes"
	for flags, want := range map[string]string{
		elsewhere.URL + "/volumes":                      `use --s3-region "eu-central-1"`,
		bucket + " --s3-access-key wrong":               "answered 403",
		bucket + " --address s1.test --bind 127.0.0.1":  "use a private IP address",
		strings.Replace(bucket, "http", "https", 1):     "TLS",
		"http://127.0.0.1:" + m.freePort() + "/volumes": "connection refused",
	} {
		m.prints(2, line+" --volumes "+flags, "--volumes: can't use .*"+want)
	}

	// A block that the operator has written is kept, so the flags can't correct it.
	const block = "volumes {\n s3 {\n url = %q\n access_key = \"wrong\"\n secret_key_file = %q\n }\n}\n"
	m.ok(os.WriteFile(m.dir+"/own.hcl", fmt.Appendf(nil, block, bucket, m.dir+"/s3.key"), 0o600))
	m.prints(2, line+" --config own.hcl --volumes "+bucket+"-2", "own.hcl already has a volumes block")
	m.prints(2, line+" --config own.hcl --volumes "+bucket, "own.hcl already has a volumes block")

	m.stdin = "secret\r\n" // a pipe can be read only once
	m.prints(0, line+" --s3-secret-key-file /dev/stdin --backup-to "+store.URL+"/backups --volumes "+bucket, "volumes +in "+bucket+".*joule rate set .*joule mint .*joule invite .*joule customer invite ")

	m.start()
	m.soonPrints("supplier create lab --key first", "lab")
	invited, err := invitation.Parse(m.prints(0, "invite --supplier lab --registry 10.0.0.1:1 --registry 10.0.0.2:2,10.0.0.3:3", `ey\S{100,}`))
	m.ok(err)
	if got := fmt.Sprint(invited.Registries); got != "[10.0.0.1:1 10.0.0.2:2 10.0.0.3:3]" || "http://"+invited.Bucket != store.URL {
		t.Errorf("the invitation has the registries %s and the bucket %s", got, invited.Bucket)
	}
}
