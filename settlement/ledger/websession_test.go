package ledger_test

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func signIn(person string, secret byte) ledger.SignIn {
	return ledger.SignIn{Person: person, TokenHash: [32]byte{9}, SecretHash: [32]byte{secret}}
}

func (o office) signedIn(secret byte) bool {
	_, ok := o.l.WebSession([32]byte{secret}, o.now)
	return ok
}

func TestSignInLinkIsGoodOnceAndExpires(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Signed: true})
	start := func(person string, secret, code byte) *ledger.StartWebSession {
		return &ledger.StartWebSession{SignIn: signIn(person, secret), CodeHash: [32]byte{code}}
	}
	o.send("a", &ledger.CreateSignInLink{SignIn: signIn("ann", 1)}, ledger.CodeOK, "")
	o.send("b", &ledger.CreateSignInLink{SignIn: signIn("ann", 2)}, ledger.CodeOK, "")
	o.send("c", start("bob", 3, 1), ledger.CodeClosed, "link")
	o.send("c", start("ann", 2, 1), ledger.CodeExists, "secret_hash")
	o.send("c", &ledger.StartWebSession{SignIn: signIn("ann", 3), Browser: strings.Repeat("x", 101)}, ledger.CodeInvalid, "browser")
	o.send("c", start("ann", 3, 1), ledger.CodeOK, "")
	o.send("d", start("ann", 4, 1), ledger.CodeClosed, "used")
	o.send("d", start("ann", 4, 3), ledger.CodeClosed, "link") // a session is no link
	o.now += ledger.SignInLinkMs
	o.send("d", start("ann", 4, 2), ledger.CodeClosed, "expired")
	if !o.signedIn(3) || o.l.OrderCount() != 0 {
		t.Errorf("signed in: %v, with %d orders", o.signedIn(3), o.l.OrderCount())
	}
	o.now += ledger.WebSessionMs
	if at, ok := o.l.NextDue(); o.signedIn(3) || !ok || at > o.now {
		t.Errorf("after 12 hours: signed in %v, a tick is due at %d, %v", o.signedIn(3), at, ok)
	}
	if o.must(&ledger.Tick{}); len(o.l.State().WebSessions) != 0 {
		t.Errorf("rows are left: %v", o.l.State().WebSessions)
	}
}

func TestOldestWebSessionEnds(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	o.must(&ledger.StartWebSession{SignIn: signIn("bob", 99)})
	for i := range byte(ledger.WebSessionsMax + 1) {
		o.must(&ledger.StartWebSession{SignIn: signIn("ann", 1+i)})
		o.must(&ledger.CreateSignInLink{SignIn: signIn("ann", 101+i)})
	}
	for secret, want := range map[byte]bool{1: false, 2: true, 101: false, 102: true, 99: true} {
		if o.signedIn(secret) != want {
			t.Errorf("secret %d: want it to hold: %v", secret, want)
		}
	}
	o.send("bob's", &ledger.EndWebSessions{Person: "ann", Session: 1}, ledger.CodeNotFound, "session 1")
	before := o.l.Capture()
	defer o.l.Release(before)
	o.must(&ledger.EndWebSessions{Person: "ann"})
	if now, was := len(o.l.State().WebSessions), len(before.State().WebSessions); now != 1 || was != 21 {
		t.Errorf("got %d rows, and %d in the capture, want 1 and 21", now, was)
	}
}
