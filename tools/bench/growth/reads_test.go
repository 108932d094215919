package growth

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/server"
)

// read is a question whose answer has the same size however long the history is.
type read struct {
	Command string // that asks it
	// ask asks it at the history's end, a time in Unix ms.
	ask func(ctx context.Context, s *server.Server, now int64) (lines int, err error)
}

// period is the last minutes, with 16 leases of busy's.
const period = 10 * stepMs

var reads = []read{
	{"joule bill CUSTOMER, of a few leases long ago", bill(func(int64) *joulev1.GetBillRequest {
		return &joulev1.GetBillRequest{Customer: few}
	})},
	{"joule bill CUSTOMER, of leases that run all the time", bill(func(int64) *joulev1.GetBillRequest {
		return &joulev1.GetBillRequest{Customer: steady}
	})},
	{"joule bill CUSTOMER --from --to, the last minutes", bill(func(now int64) *joulev1.GetBillRequest {
		return &joulev1.GetBillRequest{Customer: busy, FromUnixMs: now - period, ToUnixMs: now}
	})},
	{"joule bill CUSTOMER --from, 96 leases", bill(func(now int64) *joulev1.GetBillRequest {
		return &joulev1.GetBillRequest{Customer: busy, FromUnixMs: now - 6*period}
	})},
	{"joule bill CUSTOMER --job", bill(func(int64) *joulev1.GetBillRequest {
		return &joulev1.GetBillRequest{Customer: busy, Job: monthly}
	})},
	{"joule budget CUSTOMER JOB", func(ctx context.Context, s *server.Server, _ int64) (int, error) {
		r, err := s.GetBudget(ctx, &joulev1.GetBudgetRequest{Customer: busy, Job: monthly})
		return int(r.GetLeases()), err
	}},
	{"joule lease list --open", leases(&joulev1.ListLeasesRequest{OpenOnly: true})},
	{"joule lease list --host", leases(&joulev1.ListLeasesRequest{Host: rare})},
	{"joule lease list --supplier", leases(&joulev1.ListLeasesRequest{Supplier: "of-" + rare})},
	{"joule lease explain LEASE", func(ctx context.Context, s *server.Server, now int64) (int, error) {
		r, err := s.ExplainLease(ctx, &joulev1.ExplainLeaseRequest{LeaseId: 1})
		return len(r.GetEntries()), err
	}},
	{"joule balance CUSTOMER --at", accounts(few)},
	{"joule balance --at, all accounts", accounts("")},
	{"joule statement CUSTOMER --from --to, the last minutes", func(ctx context.Context, s *server.Server, now int64) (int, error) {
		r, err := s.GetStatement(ctx, &joulev1.GetStatementRequest{Account: busy, FromUnixMs: now - period, ToUnixMs: now})
		return len(r.GetEntries()), err
	}},
}

func bill(of func(int64) *joulev1.GetBillRequest) func(context.Context, *server.Server, int64) (int, error) {
	return func(ctx context.Context, s *server.Server, now int64) (int, error) {
		r, err := s.GetBill(ctx, of(now))
		return len(r.GetLeases()), err
	}
}

func leases(r *joulev1.ListLeasesRequest) func(context.Context, *server.Server, int64) (int, error) {
	return func(ctx context.Context, s *server.Server, _ int64) (int, error) {
		r, err := s.ListLeases(ctx, r)
		return len(r.GetLeases()), err
	}
}

func accounts(name string) func(context.Context, *server.Server, int64) (int, error) {
	return func(ctx context.Context, s *server.Server, now int64) (int, error) {
		r, err := s.ListAccounts(ctx, &joulev1.ListAccountsRequest{Name: name, AtUnixMs: now - period})
		return len(r.GetAccounts()), err
	}
}
