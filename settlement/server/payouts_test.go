package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

// countedHistory counts the reads of accounts' entries.
type countedHistory struct {
	server.History
	reads int
}

func (h *countedHistory) EntriesOfAccounts(ctx context.Context, ids []ledger.AccountID, r journal.Range) ([]ledger.Entry, error) {
	h.reads++
	return h.History.EntriesOfAccounts(ctx, ids, r)
}

// A page of withdrawals reads the journal for its own lines, however many payouts
// others have had.
func TestWithdrawalsReadOnlyTheirPage(t *testing.T) {
	const others = 50
	for name, tt := range map[string]struct {
		first     ledger.Command
		firstCall int // reads of the first list after a restart
	}{"revised": {&ledger.ReviseRules{}, 1}, "booked by an older version": {&ledger.Tick{}, others + 1}} {
		t.Run(name, func(t *testing.T) {
			batch := wire.CommandBatch{Time: 1, Envelopes: []ledger.Envelope{{Command: tt.first}}}
			add := func(c ledger.Command) {
				batch.Envelopes = append(batch.Envelopes, ledger.Envelope{Key: fmt.Sprint(len(batch.Envelopes)), Command: c})
			}
			record := func(name, ref string) {
				add(&ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartyCustomer, Name: name, Currency: ledger.USD, Amount: 1, Ref: ref}})
			}
			for _, name := range []string{"acme", "new"} {
				add(&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: ledger.USD})
				add(&ledger.Deposit{Customer: name, Currency: ledger.USD, Amount: 1000, Ref: name})
			}
			for i := range ledger.WithdrawalID(others) {
				add(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, To: "bank"})
				add(&ledger.BookOnce{Command: &ledger.ConfirmWithdrawal{Withdrawal: i + 1, Ref: fmt.Sprint("confirmed-", i)}})
				record("acme", fmt.Sprint("recorded-", i))
			}
			record("new", "its own")
			f := start(t)
			_, _, err := f.node.Store().Propose(t.Context(), wire.AppendCommandBatch(nil, &batch))
			f.ok(err)

			check := func(firstCall int) {
				t.Helper()
				h := &countedHistory{History: f.node.Journal()}
				s := server.New(server.Default(), f.node, h, f.allocs, slog.New(slog.DiscardHandler))
				for _, want := range []struct {
					account, ref string
					more         bool
					reads        int
				}{{"new", "its own", false, firstCall}, {"new", "its own", false, 1}, {"", "recorded-0", true, 2}} {
					h.reads = 0
					r, err := s.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{Account: want.account, PageSize: 1})
					f.ok(err)
					if len(r.Recorded) != 1 || r.Recorded[0].Ref != want.ref || r.MoreRecorded != want.more || h.reads != want.reads {
						t.Errorf("got %v after %d reads, want %+v", r, h.reads, want)
					}
				}
			}
			check(1)
			f.ok(f.node.Store().TakeSnapshot(t.Context()))
			f.close()
			f.open()
			check(tt.firstCall)
		})
	}
}

func TestWithdrawalsNewestFirst(t *testing.T) {
	f := start(t)
	f.world()
	for i := range 5 {
		_, err := f.api.RequestWithdrawal(t.Context(), &joulev1.RequestWithdrawalRequest{Key: fmt.Sprint("w", i),
			Party: joulev1.Party_PARTY_CUSTOMER, Name: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 10_000_000, To: "bank"})
		f.ok(err)
	}
	for _, tt := range []struct {
		account string
		before  uint32
		want    string
	}{
		{"acme", 0, "[5 4] more: true"},
		{"acme", 3, "[2 1] more: false"},
		{"acme", 1, "[] more: false"},
		{"lab", 0, "[] more: false"},
		{"nobody", 0, `account "nobody"`},
		{"", 0, "newest_first: needs account"},
	} {
		r, err := f.api.ListWithdrawals(t.Context(), &joulev1.ListWithdrawalsRequest{Account: tt.account, NewestFirst: true, BeforeId: tt.before, PageSize: 2})
		var ids []uint32
		for _, w := range r.GetWithdrawals() {
			ids = append(ids, w.Id)
		}
		got := fmt.Sprint(ids, " more: ", r.GetMore())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("account %q before %d: got %s, want %s", tt.account, tt.before, got, tt.want)
		}
	}
}
