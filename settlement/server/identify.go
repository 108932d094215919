package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/order"
)

// Tokens are those of a tokens_file.
type Tokens interface {
	IdentifyHash(sum [32]byte) (id access.Identity, ok bool, err error)
	Identities() []access.Identity
}

// local is who asks without a token on loopback of a server without a tokens_file:
// whoever has an account on the machine, as with `joule dev`.
var local = access.Identity{Name: "local", Role: access.Operator}

// caller is who made a request, as the HTTP handler found out.
type caller struct {
	id       access.Identity // Nobody: see refused
	refused  error           // why nobody
	key      string          // whose share of the server it uses
	exempt   bool            // from the limit on its rate
	byLedger bool            // a newer ledger may identify it differently

	addr, authorization, signature string // from the request

	token [32]byte          // SHA-256 of the token that gives the rights; zero: none
	web   ledger.WebSession // the session or link that stands in for the token; zero: none

	control *http.ResponseController // of a host's session
}

type callerKey struct{}

// callerOf returns who asks. Without one (a handler called past Handler) it is
// nobody.
func callerOf(ctx context.Context) caller {
	c, _ := ctx.Value(callerKey{}).(caller)
	return c
}

// operator is the name under which an operator acts.
func operator(ctx context.Context) string { return callerOf(ctx).id.Name }

// identify finds out who makes a request, by the ledger as this server has it.
func (s *Server) identify(r *http.Request) caller {
	addr, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		addr = r.RemoteAddr
	}
	return s.resolve(caller{addr: addr, authorization: r.Header.Get("Authorization"), signature: r.Header.Get(order.SignatureHeader)})
}

// catchUpWait bounds reidentify's wait for the leader. Without one, operators must still be
// able to ask a server what is wrong.
const catchUpWait = time.Second

// reidentify identifies a caller again once this server has caught up with the leader, so
// that a grant or a revocation holds on every server as soon as it is acknowledged.
func (s *Server) reidentify(ctx context.Context, c caller) caller {
	if !c.byLedger {
		return c
	}
	ctx, cancel := context.WithTimeout(node.WithConsistency(ctx, node.Leader), catchUpWait)
	defer cancel()
	_ = s.node.Read(ctx, func(*ledger.Ledger) error { return nil })
	return s.resolve(c)
}

// resolve identifies a caller by the secret that it bears.
func (s *Server) resolve(c caller) caller {
	c = caller{key: "address " + c.addr, addr: c.addr, authorization: c.authorization, signature: c.signature, control: c.control}
	if secret, bearer := strings.CutPrefix(c.authorization, "Bearer "); bearer {
		if access.IsSignInCode(secret) || access.IsWebSecret(secret) {
			return s.resolveWeb(c, secret)
		}
		c.token = sha256.Sum256([]byte(secret))
	}
	return s.resolveToken(c)
}

// resolveToken looks a caller's token up in the ledger, then in the tokens_file. A name that is in
// both is one person, so the ledger's revocation or expiry ends the file's token too.
func (s *Server) resolveToken(c caller) caller {
	bearer := c.token != [32]byte{}
	var fromFile access.Identity
	var person ledger.Person
	var inLedger, anyPeople bool
	var readErr error
	if bearer {
		fromFile = s.fileIdentity(c.token)
		readErr = s.node.ReadHere(func(l *ledger.Ledger) {
			person, inLedger = l.PersonByToken(c.token)
			if !inLedger {
				person, _ = l.Person(fromFile.Name)
			}
			anyPeople = l.PersonCount() > 0
		})
	}
	c.byLedger = bearer && (readErr != nil || person.Name != "" || fromFile.Name == "")
	addr, _ := netip.ParseAddr(c.addr)
	switch barred := person.Barred(ledger.Time(s.now().UnixMilli())); {
	case barred != "":
		c.refused = unauthenticated("the access of %q is %s", person.Name, barred)
	case inLedger:
		c.id, c.key = access.Identity{Name: person.Name, Role: person.Role, Subject: person.Subject}, "token "+person.Name
	case fromFile.Name != "":
		c.id, c.key = fromFile, "token "+fromFile.Name
	case readErr != nil:
		c.refused = fmt.Errorf("the token can't be checked: %w", readErr)
	case s.tokens == nil && !anyPeople && addr.Unmap().IsLoopback(): // no token, or none that could be anybody's
		c.id, c.exempt, c.token = local, true, [32]byte{}
	case s.tokens == nil && !anyPeople:
		c.refused = unauthenticated("without a token this server answers on its own machine alone: `joule access create` makes one, or set tokens_file")
	case c.authorization == "":
		c.refused = unauthenticated(`a token is needed: --token-file, or the header "Authorization: Bearer TOKEN"`)
	case !bearer:
		c.refused = unauthenticated(`authorization: want "Bearer TOKEN"`)
	default:
		c.refused = unauthenticated("the token is not known to this server")
	}
	return c
}

// fileIdentity returns whose token has a hash by the tokens_file, or the zero identity.
func (s *Server) fileIdentity(hash [32]byte) access.Identity {
	if s.tokens == nil {
		return access.Identity{}
	}
	id, _, err := s.tokens.IdentifyHash(hash)
	if err != nil {
		s.log.Warn("the tokens stay as they were", "error", err)
	}
	return id
}

// outsideLedger returns who has access to this server without being in the ledger.
func (s *Server) outsideLedger() []access.Identity {
	if s.tokens == nil {
		return []access.Identity{local}
	}
	return s.tokens.Identities()
}
