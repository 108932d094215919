package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"slices"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

var (
	errLinkEnded = unauthenticated("the sign-in link was used or has expired: `joule login --web` prints a new one")
	errSignedOut = unauthenticated("the web session has ended: sign in again")
)

// needToken are the procedures that a web session may not call. With the first seven a stolen
// cookie could outlast its session. The others bypass the ledger's signatures, and a lying
// server can make sessions up.
var needToken = []string{
	joulev1connect.SettlementServiceCreateSignInLinkProcedure,
	joulev1connect.SettlementServiceStartWebSessionProcedure,
	joulev1connect.SettlementServiceGrantAccessProcedure,
	joulev1connect.SettlementServiceRotateAccessProcedure,
	joulev1connect.SettlementServiceCreateInvitationProcedure,
	joulev1connect.SettlementServiceSetPayoutAddressProcedure,
	joulev1connect.SettlementServiceAddReceiverProcedure,
	joulev1connect.OperatorServiceRemovePeerProcedure,
	joulev1connect.OperatorServiceInviteServerProcedure,
	joulev1connect.OperatorServiceInstallCertificateProcedure,
	joulev1connect.OperatorServiceSaveSnapshotProcedure,
	joulev1connect.OperatorServiceRestoreSnapshotProcedure,
}

// checkWeb refuses what a link or a web session may not do, whatever its person's role.
func (c *caller) checkWeb(procedure string) error {
	switch {
	case c.web.Link && procedure != joulev1connect.SettlementServiceStartWebSessionProcedure:
		return unauthenticated("a sign-in link only starts a web session: open it in a browser")
	case c.web.ID != 0 && !c.web.Link && slices.Contains(needToken, procedure):
		return forbidden("%s needs a token, not a web session: use the command line", path.Base(procedure))
	}
	return nil
}

// resolveWeb identifies the bearer of a link's code or a session's secret.
func (s *Server) resolveWeb(c caller, secret string) caller {
	var web ledger.WebSession
	hash, link := sha256.Sum256([]byte(secret)), access.IsSignInCode(secret)
	err := s.node.ReadHere(func(l *ledger.Ledger) { web, _ = l.WebSession(hash, ledger.Time(s.now().UnixMilli())) })
	owner, ok := s.ownerOf(&web, c.addr)
	c.byLedger = true
	switch {
	case err != nil:
		c.refused = fmt.Errorf("the sign-in can't be checked: %w", err)
	case ok && web.Link == link:
		// Browsers get a share of their own, so that open pages don't slow the person's programs.
		c.id, c.exempt, c.key, c.token, c.web = owner.id, owner.exempt, "browser "+web.Person, web.TokenHash, web
	case link:
		c.refused = errLinkEnded
	default:
		c.refused = errSignedOut
	}
	return c
}

// ownerOf identifies the token that a session came from, as if it were sent from addr now.
func (s *Server) ownerOf(web *ledger.WebSession, addr string) (_ caller, ok bool) {
	c := s.resolveToken(caller{addr: addr, token: web.TokenHash})
	return c, c.refused == nil && c.id.Name == web.Person && c.token == web.TokenHash && c.id.Role != access.Gateway
}

// signIn ties the hash of a new secret to the caller's token.
func signIn(ctx context.Context, field string, hash []byte) (ledger.SignIn, error) {
	if len(hash) != sha256.Size {
		return ledger.SignIn{}, invalid("%s: want %d bytes, got %d", field, sha256.Size, len(hash))
	}
	c := callerOf(ctx)
	return ledger.SignIn{Person: c.id.Name, TokenHash: c.token, SecretHash: [32]byte(hash)}, nil
}

// proposeWeb runs a command about web sessions. It is no order, so `joule audit-log` leaves it out.
func (s *Server) proposeWeb(ctx context.Context, key string, cmd ledger.Command) error {
	if !s.node.AllTakeWebSessions() {
		return fmt.Errorf("%w: one is older, or has not said its version yet", node.ErrOldServer)
	}
	res, err := s.propose(ctx, key, cmd)
	if res.Code == ledger.CodeClosed { // another browser was faster
		return errLinkEnded
	}
	return err
}

// addWebSession runs a command that makes a session or link, and returns the new row.
func (s *Server) addWebSession(ctx context.Context, key string, cmd ledger.Command, secretHash [32]byte) (web ledger.WebSession, err error) {
	if err := s.proposeWeb(ctx, key, cmd); err != nil {
		return web, err
	}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		web, _ = l.WebSession(secretHash, l.Now())
		if web.ID == 0 {
			return refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "the sign-in that was made under key %q has ended", key)
		}
		return nil
	})
	return web, err
}

// CreateSignInLink implements SettlementServiceHandler.
func (s *Server) CreateSignInLink(ctx context.Context, r *joulev1.CreateSignInLinkRequest) (*joulev1.CreateSignInLinkResponse, error) {
	in, err := signIn(ctx, "code_sha256", r.CodeSha256)
	if err != nil {
		return nil, err
	}
	link, err := s.addWebSession(ctx, r.Key, &ledger.CreateSignInLink{SignIn: in}, in.SecretHash)
	return &joulev1.CreateSignInLinkResponse{ExpiresUnixMs: int64(link.Expires)}, err
}

// StartWebSession implements SettlementServiceHandler.
func (s *Server) StartWebSession(ctx context.Context, r *joulev1.StartWebSessionRequest) (*joulev1.StartWebSessionResponse, error) {
	in, err := signIn(ctx, "secret_sha256", r.SecretSha256)
	if err != nil {
		return nil, err
	}
	web, err := s.addWebSession(ctx, r.Key, &ledger.StartWebSession{SignIn: in, Browser: r.Browser, CodeHash: callerOf(ctx).web.SecretHash}, in.SecretHash)
	return &joulev1.StartWebSessionResponse{Session: apiWebSession(ctx, &web)}, err
}

// ListWebSessions implements SettlementServiceHandler.
func (s *Server) ListWebSessions(ctx context.Context, r *joulev1.ListWebSessionsRequest) (*joulev1.ListWebSessionsResponse, error) {
	rows, err := s.webSessionsOf(ctx, cmp.Or(r.Person, callerOf(ctx).id.Name))
	out := &joulev1.ListWebSessionsResponse{}
	for _, web := range slices.Backward(rows) {
		if _, ok := s.ownerOf(&web, "127.0.0.1"); ok && !web.Link && s.now().UnixMilli() < int64(web.Expires) {
			out.Sessions = append(out.Sessions, apiWebSession(ctx, &web))
		}
	}
	return out, err
}

// EndWebSessions implements SettlementServiceHandler.
func (s *Server) EndWebSessions(ctx context.Context, r *joulev1.EndWebSessionsRequest) (*joulev1.EndWebSessionsResponse, error) {
	me := callerOf(ctx).id
	person := cmp.Or(r.Person, me.Name)
	if person != me.Name && me.Role != access.Operator {
		return nil, forbidden("person: %q may end its own sessions, not those of %.64q", me.Name, person)
	}
	if _, err := s.webSessionsOf(ctx, person); err != nil {
		return nil, err
	}
	return &joulev1.EndWebSessionsResponse{}, s.proposeWeb(ctx, r.Key, &ledger.EndWebSessions{Person: person, Session: r.SessionId})
}

// webSessionsOf returns a person's rows. It refuses a name that nobody has, since a misspelt
// one would look like a person who is signed out.
func (s *Server) webSessionsOf(ctx context.Context, person string) (rows []ledger.WebSession, err error) {
	inFile := slices.ContainsFunc(s.outsideLedger(), func(id access.Identity) bool { return id.Name == person })
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		rows = l.WebSessionsOf(person)
		if _, inLedger := l.Person(person); !inLedger && !inFile && len(rows) == 0 {
			return notFound("person %.64q", person)
		}
		return nil
	})
	return rows, err
}

// ownWebSessions restricts a list of sessions to the caller's.
func ownWebSessions(ctx context.Context, _ *Server, req any, _ string) error {
	return restrict(&req.(*joulev1.ListWebSessionsRequest).Person, callerOf(ctx).id.Name)
}

func apiWebSession(ctx context.Context, web *ledger.WebSession) *joulev1.WebSession {
	return &joulev1.WebSession{Id: web.ID, Person: web.Person, Browser: web.Browser,
		StartedUnixMs: int64(web.Started), ExpiresUnixMs: int64(web.Expires), Current: web.ID == callerOf(ctx).web.ID}
}
