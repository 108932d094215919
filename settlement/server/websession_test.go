package server_test

import (
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

func hashOf(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// bearing returns a client that sends a token, a code or a session's secret.
func (f *fixture) bearing(secret string) joulev1connect.SettlementServiceClient {
	api, err := client.Dial(f.url, "", client.WithToken(secret))
	f.ok(err)
	return api
}

func (f *fixture) signInLink(token string) string {
	f.t.Helper()
	code := access.NewSignInCode()
	_, err := f.bearing(token).CreateSignInLink(f.t.Context(), &joulev1.CreateSignInLinkRequest{Key: rand.Text(), CodeSha256: hashOf(code)})
	f.ok(err)
	return code
}

func (f *fixture) signIn(tokenOrCode string) (string, error) {
	secret := access.NewWebSecret()
	_, err := f.bearing(tokenOrCode).StartWebSession(f.t.Context(), &joulev1.StartWebSessionRequest{Key: rand.Text(), SecretSha256: hashOf(secret)})
	return secret, err
}

// wantPerson checks whose a secret is; "" stands for unauthenticated.
func (f *fixture) wantPerson(secret, want string) {
	f.t.Helper()
	me, err := f.bearing(secret).WhoAmI(f.t.Context(), &joulev1.WhoAmIRequest{})
	if me.GetPerson().GetName() != want || want == "" && reason(err) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
		f.t.Errorf("got %v, %v, want %q", me, err, want)
	}
}

func TestWebSessionOfLocalOperator(t *testing.T) {
	f := start(t)
	code := f.signInLink("")
	f.wantPerson(code, "")
	f.wantPerson(access.NewWebSecret(), "")
	secret, err := f.signIn(code)
	f.ok(err)
	f.wantPerson(secret, "local")
	if _, err := f.signIn(code); reason(err) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
		t.Errorf("the link again: got %v", err)
	}
	for _, name := range []string{"CreateSignInLink", "StartWebSession", "GrantAccess", "RotateAccess", "OperatorService/RemovePeer"} {
		if status, answer := f.post(goodRequest{name: name}.procedure(), "application/json", "{}", secret); !strings.Contains(answer, "needs a token") {
			t.Errorf("%s: got %d %s", name, status, answer)
		}
	}
	remote, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost, f.url+joulev1connect.SettlementServiceWhoAmIProcedure, strings.NewReader("{}")), httptest.NewRecorder()
	remote.Header = http.Header{"Authorization": {"Bearer " + secret}, "Content-Type": {"application/json"}}
	if f.srv.Handler().ServeHTTP(w, remote); w.Code != http.StatusUnauthorized {
		t.Errorf("from another machine: got %d %s", w.Code, w.Body)
	}

	second, err := f.signIn("")
	f.ok(err)
	list, err := f.bearing(secret).ListWebSessions(t.Context(), &joulev1.ListWebSessionsRequest{})
	if f.ok(err); len(list.Sessions) != 2 || list.Sessions[0].Current || !list.Sessions[1].Current {
		t.Fatalf("got %v", list)
	}
	_, err = f.bearing(secret).EndWebSessions(t.Context(), &joulev1.EndWebSessionsRequest{Key: "end", SessionId: list.Sessions[1].Id})
	f.ok(err)
	f.wantPerson(secret, "")
	f.wantPerson(second, "local")
	f.withTokens()
	f.wantPerson(second, "")
}

func TestWebSessionEndsWithItsToken(t *testing.T) {
	f := start(t)
	f.world()
	tokens := f.withTokens()
	submit := func(cmd ledger.Command) {
		res, err := f.node.Submit(t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd})
		f.ok(err)
		f.ok(res.Err())
	}
	for name, end := range map[string]ledger.Command{"ann": &ledger.RevokeAccess{Name: "ann"},
		"eve": &ledger.RotateAccess{Name: "eve", Credentials: ledger.Credentials{TokenHash: [32]byte{1}}}} {
		submit(ledgertest.Grant(name, ledger.RoleAuditor, ""))
		code := f.signInLink(ledgertest.Token(name))
		secret, err := f.signIn(ledgertest.Token(name))
		f.ok(err)
		f.wantPerson(secret, name)
		submit(end)
		f.wantPerson(secret, "")
		if _, err := f.signIn(code); reason(err) != joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
			t.Errorf("the link after a %T: got %v", end, err)
		}
	}

	forged := access.NewWebSecret() // a lying server gives a customer's token an operator's name
	submit(&ledger.StartWebSession{SignIn: ledger.SignIn{Person: "alice", TokenHash: [32]byte(hashOf(tokens["c1"])), SecretHash: [32]byte(hashOf(forged))}})
	f.wantPerson(forged, "")

	secret, err := f.signIn(f.signInLink(tokens["c1"]))
	f.ok(err)
	f.wantPerson(secret, "c1")
	_, listErr := f.bearing(secret).ListWebSessions(t.Context(), &joulev1.ListWebSessionsRequest{Person: "alice"})
	_, endErr := f.bearing(secret).EndWebSessions(t.Context(), &joulev1.EndWebSessionsRequest{Key: "end", Person: "alice"})
	if forbidden := joulev1.ErrorReason_ERROR_REASON_FORBIDDEN; reason(listErr) != forbidden || reason(endErr) != forbidden {
		t.Errorf("another person's sessions: got %v and %v", listErr, endErr)
	}
	f.ok(os.Remove(filepath.Join(f.dir, "tokens.hcl")))
	f.withTokens() // the same names with new tokens
	f.wantPerson(secret, "")
}
