package daemon

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// manualConfig returns the blocks of the manual as one configuration, with addresses on loopback, and makes its files.
func manualConfig(t *testing.T) (text string) {
	setup, setupErr := os.ReadFile("../../../docs/guides/operator/cashier.md")
	providers, providersErr := os.ReadFile("../../../docs/guides/operator/payment-providers.md")
	page, err := append(setup, providers...), errors.Join(setupErr, providersErr)
	for _, block := range regexp.MustCompile("(?s)```hcl(.*?)```").FindAllSubmatch(page, -1) {
		text += regexp.MustCompile(`https://[^"]+`).ReplaceAllString(string(block[1]), "https://127.0.0.1:1")
	}
	t.Chdir(t.TempDir())
	_, caErr := tlsca.CreateCA(".", "ca", 2*time.Hour)
	_, certErr := tlsca.CreateCert(".", "joule-ca.pem", "joule-ca-key.pem", tlsca.CertOptions{Name: "pay", IPs: []net.IP{net.IPv6loopback}, Validity: time.Hour})
	token, _, _ := access.New("till", access.Cashier, "")
	key, _ := ssh.MarshalPrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "")
	for name, content := range map[string]string{"token": token, "key": string(pem.EncodeToMemory(key)),
		"stripe.key": "\ufeffsk_SECRET\r\n", "stripe.webhook": "whsec_SECRET", "wallet.key": strings.Repeat("1", 64), "open": "SECRET"} {
		err = errors.Join(err, os.WriteFile(name, []byte(content), 0o600))
	}
	if err := errors.Join(err, caErr, certErr, os.Chmod("open", 0o644)); err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer("/etc/joule/cashier/", "", "/var/spool/joule", ".", "/usr/local/bin/my-payer", "true").Replace(text)
}

func TestManualsConfiguration(t *testing.T) {
	text := manualConfig(t)
	for _, tt := range []struct{ old, with, says string }{
		{"", "", ""},
		{`"5s"`, `"0s"`, "interval"}, {"cert_file", "#", "listen"}, {"stripe.key", "stripe.webhook", "sk_ or rk_"}, {"stripe.key", "open", "chmod 600"},
		{"wallet.key", "stripe.key", "64 hexadecimal"}, {`"token"`, `"none"`, "token_file"}, {`"key"`, `"stripe.key"`, "ssh_key_file"},
		{"DE89", "DE88", "check digits"}, {`"10000"`, `"4"`, "stripe.min"}, {`"pay"`, `"bank"`, "pay.name"}, {`"usd"`, `"eur"`, "currency"},
		{"0x00000000000000000000000000000000000000aa", "0x7E5F4552091A69125d5DfCb7b8C2659029395BdF", "checksum"},
		{"https://127.0.0.1:1", "ftp://127.0.0.1:1/SECRET", "chain.rpc"}, {"= 2000", "= -1", "cashier.hcl"},
	} {
		if err := os.WriteFile("cashier.hcl", []byte(strings.ReplaceAll(text, tt.old, tt.with)), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Load("cashier.hcl")
		if err == nil {
			_, err = New(cfg)
		}
		if (err == nil) != (tt.says == "") || err != nil && (!strings.Contains(err.Error(), tt.says) || strings.Contains(err.Error(), "SECRET")) {
			t.Errorf("%s: got %v, want %q", tt.with, err, tt.says)
		}
	}
}

func TestCheckoutLimit(t *testing.T) {
	var l checkoutLimit
	for i := range checkoutsPerCustomer + 1 {
		if l.allow("acme") != (i < checkoutsPerCustomer) {
			t.Errorf("session %d", i)
		}
	}
	if !l.allow("other") {
		t.Error("one customer has used up another's sessions")
	}
	if l.since = l.since.Add(-2 * time.Minute); !l.allow("acme") {
		t.Error("the limit outlasts its minute")
	}
}
