package server

import (
	"cmp"
	"context"
	"errors"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// GrantAccess implements SettlementServiceHandler.
func (s *Server) GrantAccess(ctx context.Context, r *joulev1.GrantAccessRequest) (*joulev1.AccessResponse, error) {
	role, err := access.ParseRole(r.Role)
	if err != nil {
		return nil, invalid("%.200v", err)
	}
	credentials, err := ledgerCredentials(r.Credentials)
	if err != nil {
		return nil, err
	}
	if r.Name == local.Name {
		return nil, invalid("name: %q stands for callers without a token", r.Name)
	}
	for _, id := range s.outsideLedger() {
		if id.Name == r.Name && (id.Role != role || id.Subject != r.Subject) {
			return nil, refuse(joulev1.ErrorReason_ERROR_REASON_EXISTS, "the name %q has another role or subject in the tokens_file", r.Name)
		}
	}
	return s.changeAccess(ctx, r.Key, &ledger.GrantAccess{Name: r.Name, Role: role, Subject: r.Subject, Credentials: credentials})
}

// RotateAccess implements SettlementServiceHandler.
func (s *Server) RotateAccess(ctx context.Context, r *joulev1.RotateAccessRequest) (*joulev1.AccessResponse, error) {
	credentials, err := ledgerCredentials(r.Credentials)
	if err != nil {
		return nil, err
	}
	if id := callerOf(ctx).id; id.Role != access.Operator && (r.Name != id.Name || credentials.HasKey() || credentials.Expires != 0) {
		return nil, forbidden("%q may replace its own token; anything else is for operators", id.Name)
	}
	return s.changeAccess(ctx, r.Key, &ledger.RotateAccess{Name: r.Name, Credentials: credentials})
}

// RevokeAccess implements SettlementServiceHandler.
func (s *Server) RevokeAccess(ctx context.Context, r *joulev1.RevokeAccessRequest) (*joulev1.AccessResponse, error) {
	return s.changeAccess(ctx, r.Key, &ledger.RevokeAccess{Name: r.Name})
}

func (s *Server) changeAccess(ctx context.Context, key string, cmd ledger.Command) (*joulev1.AccessResponse, error) {
	res, err := s.submit(ctx, key, cmd)
	if err != nil {
		return nil, err
	}
	person, err := show(ctx, s, func(n names) *joulev1.Person { return s.personByNumber(n, uint32(res.ID)) })
	return &joulev1.AccessResponse{Person: person}, err
}

// ListAccess implements SettlementServiceHandler.
func (s *Server) ListAccess(ctx context.Context, r *joulev1.ListAccessRequest) (*joulev1.ListAccessResponse, error) {
	page, more, err := list(ctx, s, r.AfterId, r.PageSize, func(l *ledger.Ledger) (uint32, error) { return l.PersonCount(), nil }, s.personByNumber)
	out := &joulev1.ListAccessResponse{People: page, More: more}
	if err != nil || r.AfterId != 0 {
		return out, err
	}
	outside := s.outsideLedger()
	return out, s.node.ReadHere(func(l *ledger.Ledger) {
		for _, id := range outside {
			out.FromFile = append(out.FromFile, s.personOf(l, id))
		}
	})
}

// WhoAmI implements SettlementServiceHandler.
func (s *Server) WhoAmI(ctx context.Context, _ *joulev1.WhoAmIRequest) (*joulev1.WhoAmIResponse, error) {
	return show(ctx, s, func(n names) *joulev1.WhoAmIResponse {
		out := &joulev1.WhoAmIResponse{Person: s.personOf(n.l, callerOf(ctx).id)}
		if cluster := n.l.Controls().Cluster; cluster != (ledger.ClusterID{}) {
			out.ClusterId = cluster[:]
		}
		return out
	})
}

func (s *Server) personByNumber(n names, number uint32) *joulev1.Person {
	p, _ := n.l.PersonByNumber(number)
	out := s.personOf(n.l, access.Identity{Name: p.Name, Role: p.Role, Subject: p.Subject})
	out.Id = number
	return out
}

// personOf returns an identity with what the ledger has under its name.
func (s *Server) personOf(l *ledger.Ledger, id access.Identity) *joulev1.Person {
	p, _ := l.Person(id.Name)
	out := &joulev1.Person{Name: id.Name, Role: id.Role.String(), Subject: id.Subject, State: cmp.Or(p.Barred(ledger.Time(s.now().UnixMilli())), "active"),
		ExpiresUnixMs: int64(p.Expires), CreatedUnixMs: int64(p.Created), CreatedBy: p.CreatedBy}
	if p.HasKey() {
		out.PublicKey = p.PublicKey[:]
	}
	return out
}

func ledgerCredentials(c *joulev1.Credentials) (ledger.Credentials, error) {
	token, tokenErr := bytes32("credentials.token_sha256", c.GetTokenSha256())
	key, keyErr := bytes32("credentials.public_key", c.GetPublicKey())
	return ledger.Credentials{TokenHash: token, PublicKey: key, Expires: ledger.Time(c.GetExpiresUnixMs())}, errors.Join(tokenErr, keyErr)
}

// bytes32 reads a hash or a key, which may be left out.
func bytes32(field string, b []byte) (out [32]byte, err error) {
	copy(out[:], b)
	if len(b) != 0 && len(b) != len(out) {
		err = invalid("%s: want %d bytes, got %d", field, len(out), len(b))
	}
	return out, err
}
