package pinned

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The pins follow a change of servers only if most of the pinned servers have signed the new list.
func TestPinsFollowServers(t *testing.T) {
	const origin = "joule/test"
	signers, lines := map[rune]note.Signer{}, map[rune]string{}
	for _, name := range "abcde" {
		secret, public, err := note.GenerateKey(rand.Reader, origin)
		signers[name], lines[name] = testkit.Must(note.NewSigner(testkit.Must(secret, err))), "log "+public+"\n"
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
		return string(testkit.Must(note.Sign(&note.Note{Text: text}, by...)))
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
		_, err := testkit.Must(Open(dir)).Advance(&joulev1.LogState{Policy: "# mine\n" + keys(step.offered) + "quorum none\n",
			Checkpoint: sign(torchwood.Checkpoint{Origin: origin}.String(), step.signedBy), Keys: sign(receipt.KeysHeader+keys(step.offered), step.signedBy)})
		if got := string(testkit.Must(Open(dir)).PolicyText()); !errors.Is(err, step.err) || got != "# mine\n"+keys(step.want)+"quorum none\n" {
			t.Fatalf("%+v: got %v and\n%s", step, err, got)
		}
	}
	_, otherLog, err := note.GenerateKey(rand.Reader, "joule/other")
	_, err = testkit.Must(Open(dir)).Advance(&joulev1.LogState{Checkpoint: sign(torchwood.Checkpoint{Origin: origin}.String(), "bcd"),
		Keys: sign(receipt.KeysHeader+keys("bcd")+"log "+testkit.Must(otherLog, err)+"\n", "bcd")})
	if got := string(testkit.Must(Open(dir)).PolicyText()); err != nil || strings.Contains(got, otherLog) {
		t.Errorf("the servers have offered the key of another log: got %v and\n%s", err, got)
	}
	if files := PolicyFiles(dir); len(files) != 3 || !strings.HasSuffix(files[0], policyFile) {
		t.Errorf("got %q, want the policy and two former ones", files)
	}
}

// A login takes former policies on the server's word, but never more keys for a log that it has pinned.
func TestInheritedPolicies(t *testing.T) {
	newLog := func(origin string) *joulev1.LogState {
		secret, public, err := note.GenerateKey(rand.Reader, origin)
		signed := testkit.Must(note.Sign(&note.Note{Text: torchwood.Checkpoint{Origin: origin}.String()}, testkit.Must(note.NewSigner(testkit.Must(secret, err)))))
		return &joulev1.LogState{Policy: "log " + public + "\nquorum none\n", Checkpoint: string(signed)}
	}
	former := func(origin, keysOf string) *joulev1.PolicyRecord {
		return &joulev1.PolicyRecord{Log: origin, Policy: newLog(keysOf).Policy, Until: "9999-01-01T00:00:00.000Z"}
	}
	dir := t.TempDir()
	login := func(state *joulev1.LogState, offered ...*joulev1.PolicyRecord) ([][]byte, error) {
		l := testkit.Must(Open(dir))
		state.FormerPolicies = offered
		policies, err := l.Unpinned(state)
		testkit.Must(l.Repin(state))
		return policies, errors.Join(err, l.Inherit(policies))
	}
	first := newLog("joule/b")
	first.Policy += "# my witnesses\n"
	got := testkit.Must(login(first, former("joule/a", "joule/a"), former("joule/b", "joule/b")))
	if len(got) != 2 || len(InheritedFiles(dir)) != 2 || strings.Contains(string(got[0]), "until 9999") {
		t.Errorf("a first login: got %q, want two policies that end now", got)
	}
	got = testkit.Must(login(newLog("joule/d"), former("joule/a", "joule/a"), former("joule/b", "joule/b"), former("joule/c", "joule/c")))
	if len(got) != 1 || !strings.Contains(string(got[0]), "log joule/c+") || !strings.Contains(string(got[0]), "# my witnesses") {
		t.Errorf("a later login: got %q, want only joule/c, with the pinned witnesses", got)
	}
	if got, err := login(newLog("joule/d"), former("joule/e", "joule/d")); err == nil {
		t.Errorf("keys of a pinned log under another name: got %q", got)
	}
}
