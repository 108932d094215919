package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/johannesboyne/gofakes3"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func bareMachine(t *testing.T) *newMachine {
	m := &newMachine{T: t, dir: t.TempDir()}
	m.port, m.raftPort = m.freePort(), m.freePort()
	return m
}

func (m *newMachine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *newMachine) read(name string) []byte {
	m.Helper()
	content, err := os.ReadFile(m.path(name))
	m.ok(err)
	return content
}

func (m *newMachine) initAlone(more string) (token string) {
	return m.prints(0, "server init --name s1 --address 127.0.0.1 --nomad http://127.0.0.1:"+m.freePort()+more+m.flags(), `joule-[A-Z0-9]{20,}`)
}

// servedUntil returns the end of the certificate that the server presents to a client with this CA.
func (m *newMachine) servedUntil(caFile string) time.Time {
	m.Helper()
	url := "https://127.0.0.1:" + m.port
	c, err := client.HTTPClient(url, caFile)
	m.ok(err)
	resp, err := c.Get(url + "/livez")
	m.ok(err)
	m.ok(resp.Body.Close())
	return resp.TLS.PeerCertificates[0].NotAfter
}

// rateFeed returns a rate block whose sources answer. Its first rate would end the emptiness that a restore needs.
func rateFeed(t *testing.T) string {
	block := "rate {\n  interval = \"1s\"\n"
	for _, name := range []string{"a", "b"} {
		source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"usd":"0.05"}`)
		}))
		t.Cleanup(source.Close)
		block += fmt.Sprintf("  source %q {\n    url = %q\n    path = \"usd\"\n  }\n", name, source.URL)
	}
	return block + "}\n"
}

func TestABackupAndTheRecoveryKeyRestoreAServer(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	lost := bareMachine(t)
	objects := s3mem.New()
	lost.ok(objects.CreateBucket("backups"))
	bucket := httptest.NewServer(gofakes3.New(objects).Server())
	defer bucket.Close()
	lost.ok(os.WriteFile(lost.path("s3.key"), []byte("secret"), 0o600))
	backups := bucket.URL + "/backups --s3-access-key id --s3-secret-key-file " + lost.path("s3.key")
	lost.ok(os.MkdirAll(lost.path("etc"), 0o700))
	lost.ok(os.WriteFile(lost.path("etc/server.hcl"), []byte("fines {\n  mode = \"on\"\n}\n"+rateFeed(t)), 0o600))
	lost.prints(2, "server init --address 127.0.0.1 --backup-to /mnt/joule.backups"+lost.flags(), "--backup-to: .*ends in .backups")
	oldToken := lost.initAlone(" --domain run.test --backup-to " + backups)
	kill := lost.start()
	lost.awaitVoters(1)
	testkit.Until(lost, 2*serversLimit, "a scheduled backup", func() bool {
		list, err := objects.ListBucket("backups", nil, gofakes3.ListBucketPage{})
		return err == nil && len(list.Contents) > 0
	})
	lost.prints(0, "supplier create before-the-loss", "created")
	lost.prints(0, "operator snapshot save joule-by-hand.backup", "saved")
	kill()
	archive := lost.read("joule-by-hand.backup")
	_, err := objects.PutObject("backups", "joule-by-hand.backup", nil, bytes.NewReader(archive), int64(len(archive)), nil)
	lost.ok(err)

	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	lost.ok(err)
	plain, err := io.ReadAll(unzipped)
	lost.ok(err)
	key := lost.read("joule-recovery.key")
	for _, secret := range []string{strings.TrimSpace(string(key)), "PRIVATE KEY", "fines", "receipt_keys"} {
		if bytes.Contains(plain, []byte(secret)) {
			t.Errorf("the backup shows %q", secret)
		}
	}

	m := bareMachine(t)
	restore := "server restore " + backups + " --name s1 --address 127.0.0.1" + m.flags()
	m.prints(2, restore, "--recovery-key-file: .*no such file")
	m.ok(os.WriteFile(m.path("joule-recovery.key"), []byte("the key of another cluster, of enough length"), 0o600))
	m.prints(2, restore, "another recovery key")
	m.ok(os.WriteFile(m.path("joule-recovery.key"), []byte("\ufeff"+strings.TrimSpace(string(key))+" \r\n"), 0o600)) // as Notepad saves it
	m.prints(0, restore, "joule gateway --config.*snapshot restore .*joule-by-hand.backup")
	m.start()
	m.awaitVoters(1)
	if said := m.prints(0, "operator snapshot restore joule-by-hand.backup --yes", ".*restored block.*"); strings.Contains(said, "different") {
		t.Errorf("the settings aren't all back:\n%s", said)
	}
	m.ok(os.WriteFile(m.path("old.token"), []byte(oldToken), 0o600))
	m.prints(0, "supplier show before-the-loss --token-file old.token", "before-the-loss")
	m.servedUntil(lost.path("joule-ca.pem")) // as a host of the old cluster checks it
	m.prints(0, "server invite s2 --address 127.0.0.1", `ey\S{100,}`)
	if config := m.read("etc/server.hcl"); !regexp.MustCompile(`mode += "on"`).Match(config) {
		t.Errorf("fines are no longer on:\n%s", config)
	}

	byHand := bareMachine(t)
	byHand.initAlone(" --secrets-key-file " + lost.path("joule-recovery.key"))
	byHand.start()
	byHand.awaitVoters(1)
	byHand.prints(0, "operator snapshot restore --yes "+lost.path("joule-by-hand.backup"), "were different .*fines.mode")
}

// The server is as release 0.4 has set it up, and its certificate has expired.
func TestProtectAnOlderServer(t *testing.T) {
	t.Parallel()
	m := bareMachine(t)
	m.initAlone("")
	older := regexp.MustCompile(`(?ms)^raft_ca_key_file[^\n]*\n|^backup \{.*?^\}\n`).ReplaceAll(m.read("etc/server.hcl"), nil)
	m.ok(os.WriteFile(m.path("etc/server.hcl"), older, 0o600))
	for _, name := range []string{"joule-recovery.key", "etc/server/joule-ca-key.pem", "data.backups"} {
		m.ok(os.Remove(m.path(name)))
	}
	expired, _, err := tlsca.Renew(m.read("etc/server/cert.pem"), m.path("joule-ca.pem"), m.path("joule-ca-key.pem"), -time.Minute)
	m.ok(err)
	m.ok(tlsca.Replace(m.path("etc/server/cert.pem"), expired))
	m.prints(2, "server --config etc/server.hcl --check", "renew it")

	m.prints(2, "server protect --config etc/server.hcl --ca-key etc/server/key.pem", "raft_ca_key_file: .*not the key")
	if !bytes.Equal(m.read("etc/server.hcl"), older) {
		t.Error("a refused command has changed server.hcl")
	}
	for range 2 {
		m.prints(0, "server protect --config etc/server.hcl", "joule-recovery.key.*data.backups.*restart the server")
	}
	m.start()
	m.awaitVoters(1)
	if end := m.servedUntil(m.path("joule-ca.pem")); time.Until(end) < 360*24*time.Hour {
		t.Errorf("the server presents a certificate that ends at %s", end)
	}
	testkit.Until(m, 2*serversLimit, "a scheduled backup", func() bool {
		files, _ := filepath.Glob(m.path("data.backups/joule-s1-*.backup"))
		return len(files) > 0
	})
	fresh := bareMachine(t)
	fresh.prints(0, "server restore "+m.path("data.backups")+" --address 127.0.0.1 --recovery-key-file "+m.path("joule-recovery.key")+fresh.flags(), "start it.*NO GATEWAY")
}
