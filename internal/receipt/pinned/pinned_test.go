package pinned

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"

	"github.com/joulecloud/joule/internal/receipt"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// The pins follow a change of servers only if most of the pinned servers have signed the new list.
func TestPinsFollowServers(t *testing.T) {
	const origin = "joule/test"
	signers, lines := map[rune]note.Signer{}, map[rune]string{}
	for _, name := range "abcde" {
		secret, public, err := note.GenerateKey(rand.Reader, origin)
		signers[name], lines[name] = must(note.NewSigner(must(secret, err))), "log "+public+"\n"
	}
	keys := func(servers string) (text string) {
		for _, name := range servers {
			text += lines[name]
		}
		return text
	}
	sign := func(text, servers string) string {
		var by []note.Signer
		for _, name := range servers {
			by = append(by, signers[name])
		}
		return string(must(note.Sign(&note.Note{Text: text}, by...)))
	}
	dir := t.TempDir()
	for _, step := range []struct {
		offered, signedBy, want string
		err                     error
	}{
		{"a", "a", "a", nil},
		{"abc", "abc", "abc", nil},
		{"ade", "ade", "abc", receipt.ErrUnsigned},
		{"a", "a", "abc", receipt.ErrUnsigned},
		{"bcd", "bc", "bcd", nil},
	} {
		_, err := must(Open(dir)).Advance(&joulev1.LogState{Policy: "# mine\n" + keys(step.offered) + "quorum none\n",
			Checkpoint: sign(torchwood.Checkpoint{Origin: origin}.String(), step.signedBy), Keys: sign(receipt.KeysHeader+keys(step.offered), step.signedBy)})
		if got := string(must(Open(dir)).PolicyText()); !errors.Is(err, step.err) || got != "# mine\n"+keys(step.want)+"quorum none\n" {
			t.Fatalf("%+v: got %v and\n%s", step, err, got)
		}
	}
	_, otherLog, err := note.GenerateKey(rand.Reader, "joule/other")
	_, err = must(Open(dir)).Advance(&joulev1.LogState{Checkpoint: sign(torchwood.Checkpoint{Origin: origin}.String(), "bcd"),
		Keys: sign(receipt.KeysHeader+keys("bcd")+"log "+must(otherLog, err)+"\n", "bcd")})
	if got := string(must(Open(dir)).PolicyText()); err != nil || strings.Contains(got, otherLog) {
		t.Errorf("the servers have offered the key of another log: got %v and\n%s", err, got)
	}
	if files := PolicyFiles(dir); len(files) != 3 || !strings.HasSuffix(files[0], policyFile) {
		t.Errorf("got %q, want the policy and two former ones", files)
	}
}
