package provision

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// authority makes an authority, and returns its directory.
func authority(t *testing.T) string {
	return filepath.Dir(testkit.Must(tlsca.CreateCA(t.TempDir(), "test", tlsca.CAValidity)).CertFile)
}

func certify(dir, name string) (tlsca.Files, *joulev1.InviteServerRequest) {
	ca := filepath.Join(dir, tlsca.CAFile)
	c := testkit.Must(tlsca.CreateCert(dir, ca, filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertOptions{Name: name, Validity: 48 * time.Hour}))
	return tlsca.Files{CA: ca, Cert: c.CertFile, Key: c.KeyFile}, &joulev1.InviteServerRequest{CertPem: testkit.Must(os.ReadFile(c.CertFile)), KeyPem: testkit.Must(os.ReadFile(c.KeyFile))}
}

func write(dir, name, text string) string {
	path := filepath.Join(dir, name)
	return testkit.Must(path, os.WriteFile(path, []byte(text), 0o600))
}

func TestInvitations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := authority(t)
		own, ownPair := certify(dir, "s1")
		_, invited := certify(dir, "s2")
		_, stranger := certify(authority(t), "s2")
		p := New(write(dir, "server.hcl", "\ufeffname = \"s1\"\r\nlog_level = \"debug\"\r\nnomad = \"n\" # ours\r\nraft_key_file = \""+own.Key+"\"\r\n"+
			"backup {\r\n  secret_file = \""+write(dir, "s3", "hush")+"\"\r\n}"), "https://s1", own)
		for name, r := range map[string]*joulev1.InviteServerRequest{"nothing": {}, "another authority's": stranger, "a server's without its key": {CertPem: ownPair.CertPem, KeyPem: stranger.KeyPem}} {
			if _, err := p.Invite(r); err == nil {
				t.Errorf("invited with %s", name)
			}
		}
		first, second := testkit.Must(p.Invite(invited)).Secret, testkit.Must(p.Invite(invited)).Secret
		files := p.Take(first)
		if p.Take(first) != nil || p.Take("") != nil {
			t.Error("a used or empty secret works")
		}
		if time.Sleep(invitationLife + time.Second); p.Take(second) != nil {
			t.Error("an expired secret works")
		}
		joiner := testkit.Must(parseConfig("", []byte(`log_level = "warn"`)))
		err := joiner.Unpack(files, func(name string, content []byte) (string, error) { return name + ":" + string(content), nil })
		if got, want := strings.Join(strings.Fields(string(joiner.Bytes())), " "), `log_level = "warn" nomad = "n" backup { secret_file = "s3:hush" }`; err != nil || got != want || len(files.Files) != 1 {
			t.Errorf("the new server has %d files and %s (%v), want one and %s", len(files.Files), got, err, want)
		}
	})
}

func TestUnpackKeepsRepeatedBlocks(t *testing.T) {
	config := NewConfig()
	packed := &joulev1.ServerFiles{Config: []byte("witness {\n  url = \"a\"\n}\nwitness {\n  url = \"b\"\n}\n")}
	testkit.Must(0, config.Unpack(packed, nil))
	if got := strings.Count(string(config.Bytes()), "witness"); got != 2 {
		t.Errorf("got %d witnesses, want 2:\n%s", got, config.Bytes())
	}
}

func TestRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, other := authority(t), authority(t)
		own, old := certify(dir, "s1")
		_, sibling := certify(dir, "s2")
		p := New("", "", own)
		renew := func(cert []byte, dir string) ([]byte, error) {
			renewed, _, err := tlsca.Renew(cert, filepath.Join(dir, tlsca.CAFile), filepath.Join(dir, tlsca.CAKeyFile), tlsca.CertValidity)
			return renewed, err
		}
		if _, err := renew(old.CertPem, other); err == nil {
			t.Error("an authority renewed what it never signed")
		}
		renewed := testkit.Must(renew(testkit.Must(p.Certificate()), dir))
		testkit.Must(0, p.InstallCertificate(renewed))
		for name, cert := range map[string][]byte{"nothing": nil, "the old one": old.CertPem, "another server's": testkit.Must(renew(sibling.CertPem, dir))} {
			if err := p.InstallCertificate(cert); err == nil || !bytes.Equal(testkit.Must(os.ReadFile(own.Cert)), renewed) {
				t.Errorf("installed %s", name)
			}
		}
		time.Sleep(2 * tlsca.CertValidity)
		testkit.Must(0, tlsca.Replace(own.Cert, testkit.Must(renew(renewed, dir))))
		if _, err := tlsca.PeerConfig("", own); err != nil {
			t.Errorf("after the renewal of an expired certificate: %v", err)
		}
		if tlsca.Replace(write(dir, "both.pem", string(old.CertPem)+string(old.KeyPem)), renewed) == nil {
			t.Error("a key was overwritten")
		}
	})
}
