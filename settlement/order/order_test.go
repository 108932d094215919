package order

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
)

var mint = &ledger.BookOnce{Command: &ledger.Mint{Amount: 5, Ref: "r"}}

// signMint has ann ask for mint, and sign what a server makes of it.
func signMint(tb testing.TB, servers ledger.Command) (string, error) {
	signer, err := ssh.NewSignerFromKey(ledgertest.Key("ann"))
	if err != nil {
		tb.Fatal(err)
	}
	return Sign(signer, &joulev1.MintRequest{Key: "k", AmountNj: 5, Ref: "r"}, &joulev1.SignatureDemand{ClusterId: []byte{7}, By: "ann", UnixMs: 9, Command: wire.AppendCommand(nil, servers)})
}

// Ed25519 is deterministic, so OpenSSH must make the very same bytes of the documented message.
func TestSignaturesAreOpenSSHs(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("needs ssh-keygen")
	}
	block, err := ssh.MarshalPrivateKey(ledgertest.Key("ann"), "")
	file := filepath.Join(t.TempDir(), "key")
	if err != nil || os.WriteFile(file, pem.EncodeToMemory(block), 0o600) != nil {
		t.Fatal("can't write the key", err)
	}
	const cluster = "07000000000000000000000000000000"
	cmd := exec.Command("ssh-keygen", "-Y", "sign", "-n", "joule-order@1", "-f", file)
	cmd.Env, cmd.Stdin = []string{}, bytes.NewBufferString("cluster "+cluster+"\nby ann\nat 9\nkey 6b\ncommand 2600080005000000000000000100000072\n")
	out, err := cmd.Output()
	if block, _ = pem.Decode(out); err != nil || block == nil {
		t.Fatalf("%v: %s", err, out)
	}
	theirs := cluster + " 9 " + base64.StdEncoding.EncodeToString(block.Bytes)
	if ours, err := signMint(t, mint); err != nil || ours != theirs {
		t.Errorf("got %s, %v\nwant %s", ours, err, theirs)
	}
	if got, err := ParseSignature(theirs); err != nil || got != ledgertest.Signed(ledger.ClusterID{7}, 9, "k", "ann", mint).Signature {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestClientSignsOnlyWhatItAskedFor(t *testing.T) {
	for _, lie := range []ledger.Command{&ledger.BookOnce{Command: &ledger.Mint{Amount: 500, Ref: "r"}}, mint.Command, &ledger.Approve{Order: 5}, &ledger.Tick{}} {
		if header, err := signMint(t, lie); err == nil || !strings.Contains(err.Error(), "another order") {
			t.Errorf("%T: got %q, %v", lie, header, err)
		}
	}
}

// A field that Describe or Matches left out could be set freely by a lying server.
func TestEveryFieldIsShownAndCompared(t *testing.T) {
	notInRequests := []string{"CorrectDeposit.Currency", "CorrectDeposit.Deposited"}
	checked := 0
	for _, cmd := range ledgertest.Commands() {
		if ledger.Unwrap(cmd) != cmd {
			continue
		}
		v := reflect.ValueOf(cmd).Elem()
		ledgertest.FillCommand(cmd)
		leaves(v, "", func(_ string, leaf reflect.Value) {
			if leaf.Kind() == reflect.Uint8 { // a valid value of every enumeration
				leaf.SetUint(2)
			}
		})
		if requestOf(cmd) == nil {
			cmd = &ledger.BookOnce{Command: cmd}
		}
		if requestOf(cmd) == nil {
			continue
		}
		checked++
		request, words := proto.Clone(requestOf(cmd)), Describe(cmd)
		leaves(v, v.Type().Name(), func(path string, leaf reflect.Value) {
			was := reflect.ValueOf(leaf.Interface())
			defer leaf.Set(was)
			if leaf.SetZero(); leaf.Kind() == reflect.Uint8 {
				leaf.SetUint(1)
			}
			if !strings.HasSuffix(path, ".Operator") && (Describe(cmd) == words || Matches(request, cmd) != slices.Contains(notInRequests, path)) {
				t.Errorf("a change of %s goes unnoticed: %s", path, words)
			}
		})
	}
	if checked < 28 {
		t.Errorf("checked %d kinds of commands", checked)
	}
}

func TestEveryCommandsWordsRender(t *testing.T) {
	for _, cmd := range ledgertest.Commands() {
		d := ledger.DescriptionOf(cmd)
		if d.Words == "" {
			continue
		}
		_, empty := render(cmd)
		ledgertest.FillCommand(cmd)
		words, filled := render(cmd)
		if !empty || !filled {
			t.Errorf("%T: its template fails; got %q", cmd, words)
		}
		if d.MayNeedSignature && cmd.Kind() != ledger.KindBond && requestOf(cmd) == nil && requestOf(&ledger.BookOnce{Command: cmd}) == nil {
			t.Errorf("%T: nobody can sign it: name its request's fields as its own, or add it to requestOf", cmd)
		}
	}
}

func leaves(v reflect.Value, path string, visit func(string, reflect.Value)) {
	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			leaves(value, path+"."+field.Name, visit)
		}
	case reflect.Slice:
		for i := range v.Len() {
			leaves(v.Index(i), fmt.Sprintf("%s[%d]", path, i), visit)
		}
	default:
		if v.CanSet() {
			visit(path, v)
		}
	}
}

func FuzzParseSignature(f *testing.F) {
	good, _ := signMint(f, mint)
	for _, seed := range []string{good, good[:len(good)-8], good + " more", good[2:], "", "07 x", strings.Replace(good, "AAAA", "////", 1)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		if s, err := ParseSignature(header); err == nil && !strings.Contains(strings.ToLower(header), fmt.Sprintf("%x", s.Cluster)) || err != nil && header == good {
			t.Errorf("%q: got %+v, %v", header, s, err)
		}
	})
}
