package server

import (
	"context"
	"crypto/sha256"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
)

// CreateInvitation implements SettlementServiceHandler.
func (s *Server) CreateInvitation(ctx context.Context, r *joulev1.CreateInvitationRequest) (*joulev1.CreateInvitationResponse, error) {
	class, err := parseClass(r.Class)
	if err != nil {
		return nil, err
	}
	if len(r.SecretSha256) != sha256.Size {
		return nil, invalid("secret_sha256: want %d bytes, got %d", sha256.Size, len(r.SecretSha256))
	}
	res, err := s.submit(ctx, r.Key, &ledger.CreateInvitation{Supplier: r.Supplier, Class: class, SecretHash: [sha256.Size]byte(r.SecretSha256), Uses: r.Uses, ForMs: r.ForMs})
	if err != nil {
		return nil, err
	}
	out, now := &joulev1.CreateInvitationResponse{BucketHost: s.cfg.bucketHost()}, s.node.Now()
	for _, server := range s.cfg.Membership().GetServers() {
		if server.Url != "" {
			out.Servers = append(out.Servers, server.Url)
		}
	}
	return out, s.node.Read(ctx, func(l *ledger.Ledger) error {
		out.Invitation = apiInvitation(l, uint32(res.ID), now)
		stake, perHost := names{l}.stake(r.Supplier), int64(l.Policy().Stake.BasePerHost)
		if perHost > 0 && (stake.BondedNj-stake.RequiredNj)/perHost < int64(r.Uses) {
			out.Notes = append(out.Notes, fmt.Sprintf("each host needs a stake of %s, and none of %s's gets work while that is short: see joule stake show %[2]s",
				money.Format(money.Joule, perHost), r.Supplier))
		}
		return nil
	})
}

// RevokeInvitation implements SettlementServiceHandler.
func (s *Server) RevokeInvitation(ctx context.Context, r *joulev1.RevokeInvitationRequest) (*joulev1.Invitation, error) {
	if _, err := s.submit(ctx, r.Key, &ledger.RevokeInvitation{Invitation: r.InvitationId}); err != nil {
		return nil, err
	}
	now := s.node.Now()
	return show(ctx, s, func(n names) *joulev1.Invitation { return apiInvitation(n.l, r.InvitationId, now) })
}

// ListInvitations implements SettlementServiceHandler.
func (s *Server) ListInvitations(ctx context.Context, r *joulev1.ListInvitationsRequest) (*joulev1.ListInvitationsResponse, error) {
	now := s.node.Now()
	page, more, err := list(ctx, s, r.AfterId, r.PageSize, func(l *ledger.Ledger) (uint32, error) {
		if _, ok := l.Supplier(r.Supplier); !ok && r.Supplier != "" {
			return 0, notFound("supplier %q", r.Supplier)
		}
		return l.InvitationCount(), nil
	}, func(n names, id uint32) *joulev1.Invitation {
		if i := apiInvitation(n.l, id, now); r.Supplier == "" || i.Supplier == r.Supplier {
			return i
		}
		return nil
	})
	return &joulev1.ListInvitationsResponse{Invitations: page, More: more}, err
}

func apiInvitation(l *ledger.Ledger, id uint32, now ledger.Time) *joulev1.Invitation {
	i, _ := l.Invitation(id)
	return &joulev1.Invitation{Id: id, Supplier: i.Supplier, Class: className(i.Class), Uses: i.Uses, Used: i.Used, ExpiresUnixMs: int64(i.Expires), State: i.StateAt(now)}
}

// ownInvitation restricts a revocation to the calling supplier's invitations.
func ownInvitation(ctx context.Context, s *Server, req any, subject string) error {
	id := req.(*joulev1.RevokeInvitationRequest).InvitationId
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		if i, _ := l.Invitation(id); i.Supplier != subject {
			return notFound("invitation %d", id)
		}
		return nil
	})
}
