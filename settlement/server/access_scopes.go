package server

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// scope checks a request against its caller's subject (a customer's or a
// supplier's name), and fills the subject in where the request leaves it open.
type scope func(ctx context.Context, s *Server, req any, subject string) error

// ownByField restricts a request to the caller by its field "customer" or "supplier". A supplier's
// request may name one of its hosts instead.
func ownByField(party protoreflect.Name) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		m := req.(proto.Message).ProtoReflect()
		fields := m.Descriptor().Fields()
		if field := fields.ByName(party); field != nil {
			name := m.Get(field).String()
			err := restrict(&name, subject)
			m.Set(field, protoreflect.ValueOfString(name))
			return err
		}
		if field := fields.ByName("host"); field != nil && party == "supplier" {
			return s.checkOwnHost(ctx, m.Get(field).String(), subject)
		}
		return forbidden("%s names no %s", m.Descriptor().Name(), party)
	}
}

func forbidden(format string, args ...any) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_FORBIDDEN, format, args...)
}

// restrict makes name the subject's where it is open.
func restrict(name *string, subject string) error {
	if *name == "" {
		*name = subject
	}
	if *name != subject {
		return forbidden("%q is not yours: this token is %q's", *name, subject)
	}
	return nil
}

func ownParty(party joulev1.Party) scope {
	return func(_ context.Context, _ *Server, req any, subject string) error {
		r := req.(*joulev1.RequestWithdrawalRequest)
		if r.Party == joulev1.Party_PARTY_UNSPECIFIED {
			r.Party = party
		}
		if r.Party != party {
			return forbidden("party: this token withdraws its own balance alone")
		}
		return restrict(&r.Name, subject)
	}
}

// ownBond lets a supplier bond its earnings. That a deposit has come is for an
// operator to say.
func ownBond(_ context.Context, _ *Server, req any, subject string) error {
	r := req.(*joulev1.BondRequest)
	if r.From != "earnings" {
		return forbidden("from: this token bonds earnings alone; an operator books deposits")
	}
	return restrict(&r.Supplier, subject)
}

// depositedBond lets a cashier book stake that came from outside.
func depositedBond(_ context.Context, _ *Server, req any, _ string) error {
	if req.(*joulev1.BondRequest).From != "deposit" {
		return forbidden("from: a cashier books deposits alone")
	}
	return nil
}

// ownOrders restricts a list of orders to those that the caller gave.
func ownOrders(ctx context.Context, _ *Server, req any, _ string) error {
	return restrict(&req.(*joulev1.ListOrdersRequest).By, callerOf(ctx).id.Name)
}

func (s *Server) checkOwnHost(ctx context.Context, host, supplier string) error {
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		if h, ok := l.Host(host); !ok || (names{l}).supplier(h.Supplier) != supplier {
			return notFound("host %q of supplier %q", host, supplier)
		}
		return nil
	})
}

// ownLease restricts a request to the caller's leases. Others' are as good as not there.
func ownLease(owner ledger.Party) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		id := req.(interface{ GetLeaseId() uint64 }).GetLeaseId()
		return s.checkOwnLease(ctx, ledger.LeaseID(id), owner, subject)
	}
}

// ownReport restricts a report to a lease that the calling customer pays for.
func ownReport(ctx context.Context, s *Server, req any, subject string) error {
	r := req.(*joulev1.ReportLeaseRequest)
	if err := restrict(&r.Customer, subject); err != nil {
		return err
	}
	return s.checkOwnLease(ctx, ledger.LeaseID(r.LeaseId), ledger.PartyCustomer, subject)
}

// ownedPrefixes begin the names of the accounts that a party of this role owns;
// for an operator, of all that either owns.
func ownedPrefixes(r access.Role) []string {
	switch r {
	case access.Customer:
		return []string{"customer/", "hold/", "owed/", "credit/"}
	case access.Supplier:
		return []string{"supplier/", "stake/", "unbonding/"}
	}
	return append(ownedPrefixes(access.Customer), ownedPrefixes(access.Supplier)...)
}

// restrictAccount makes account all of the subject's where it is open.
func restrictAccount(ctx context.Context, account *string, subject string) error {
	if *account == "" || *account == subject {
		*account = subject
		return nil
	}
	prefixes := ownedPrefixes(callerOf(ctx).id.Role)
	for _, p := range prefixes {
		if *account == p+subject {
			return nil
		}
	}
	return forbidden("account %q is not yours: yours are %s", *account, strings.Join(prefixed(prefixes, subject), ", "))
}

func prefixed(prefixes []string, subject string) []string {
	out := make([]string, len(prefixes))
	for i, p := range prefixes {
		out[i] = p + subject
	}
	return out
}

func ownAccounts(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.ListAccountsRequest).Name, subject)
}

func ownStatement(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.GetStatementRequest).Account, subject)
}

func ownWithdrawals(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.ListWithdrawalsRequest).Account, subject)
}
