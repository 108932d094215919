package seal

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/ledger"
)

// party is a customer or a supplier.
type party struct {
	Accounts []ledger.AccountID
	Lines    []byte // of today's statement
	Previous string // the day of its last statement
}

// account is one of a party's.
type account struct {
	Name, Party      string
	Currency         ledger.Currency
	Opening, Balance int64
}

// partyKinds says whose an account is, by the first part of its name.
var partyKinds = map[string]string{
	"customer": "customer", "hold": "customer", "owed": "customer", "credit": "customer",
	"supplier": "supplier", "stake": "supplier", "unbonding": "supplier",
}

func (s *Sealer) openAccount(f *ledger.AccountOpened) {
	prefix, name, _ := strings.Cut(f.Name, "/")
	kind, ok := partyKinds[prefix]
	if !ok {
		return
	}
	name = receipt.Escape(name, receipt.NameMax)
	a := &account{Name: prefix + "/" + name, Party: kind + "/" + name, Currency: f.Currency}
	if s.Parties[a.Party] == nil {
		s.Parties[a.Party] = &party{Previous: "none"}
	}
	p := s.Parties[a.Party]
	p.Accounts = append(p.Accounts, f.ID)
	s.Accounts[f.ID] = a
}

func (s *Sealer) transfer(e *ledger.Entry) {
	t := &e.Transfer
	l := s.lease(t.Lease)
	summed := l != nil && s.pay(l, t)
	for _, m := range [...]move{{t.Debit, -t.Amount}, {t.Credit, t.Amount}} {
		a := s.Accounts[m.Account]
		if a == nil {
			continue
		}
		a.Balance += m.Amount
		s.DayActive = true
		if summed {
			l.move(m.Account, m.Amount)
		} else {
			s.list(m, describe(t))
		}
	}
	// A payout that an operator records in one step has no number of its own.
	if a := s.Accounts[t.Debit]; a != nil && t.Reason == ledger.ReasonWithdraw {
		s.payout(fmt.Sprint("payout E", e.Seq), a, t.Amount, "", t.Ref)
	}
}

// describe says what a transfer was for.
func describe(t *ledger.Transfer) string {
	text := word(t.Reason, "deposit", "withdraw", "mint", "hold", "release", "charge", "pay", "fee", "accrue", "convert",
		"withdraw-request", "withdraw-return", "correct", "bond", "unbond", "unbonded", "fine", "fine-return", "remedy", "forfeit", "buy-stake",
		"debt", "repay", "write-off", "credit-line", "sell", "sell-return")
	text += " " + receipt.Escape(t.Ref, textMax)
	if t.Lease != 0 {
		text += fmt.Sprint(" L", t.Lease)
	}
	return text
}

// list adds a line to the statement of the account's party.
func (s *Sealer) list(m move, what string) {
	a := s.Accounts[m.Account]
	p := s.Parties[a.Party]
	p.Lines = fmt.Appendln(p.Lines, "line", a.Name, currencyOf(a.Currency), m.Amount, what)
}

// listMoves lists what a lease has moved today, as one line for each account.
func (s *Sealer) listMoves(l *lease) {
	for _, m := range l.Moves {
		if m.Amount != 0 {
			s.list(m, fmt.Sprint("lease L", l.ID))
		}
	}
	l.Moves = nil
}

// endDay issues a statement for each party with lines. If next is in another month, each party with a
// statement in this month gets one for its last day, which shows that no later one was left out.
func (s *Sealer) endDay(next ledger.Time) {
	for _, id := range slices.Sorted(maps.Keys(s.Leases)) {
		s.listMoves(s.Leases[id])
	}
	monthEnds := next >= nextMonth(s.Time)
	lastDay := dayOf(nextMonth(s.Time) - 1)
	for _, name := range slices.Sorted(maps.Keys(s.Parties)) {
		p := s.Parties[name]
		if len(p.Lines) > 0 {
			s.statement(name, dayOf(s.Time), lastDay)
		}
		if monthEnds && p.Previous != lastDay && strings.HasPrefix(p.Previous, monthOf(s.Time)) {
			s.statement(name, lastDay, lastDay)
		}
	}
	s.MonthActive = !monthEnds && (s.MonthActive || s.DayActive)
	s.DayActive = false
}

func (s *Sealer) statement(name, day, lastDay string) {
	p := s.Parties[name]
	d := s.draft("statement "+day+" "+name, day, name)
	d.line("previous", p.Previous)
	if day == lastDay {
		d.line("ends", monthOf(s.Time))
	}
	for _, id := range p.Accounts {
		a := s.Accounts[id]
		d.line("balance", a.Name, currencyOf(a.Currency), a.Opening, a.Balance)
		a.Opening = a.Balance
	}
	d.Text = append(d.Text, p.Lines...)
	p.Lines, p.Previous = nil, day
	s.Pending = append(s.Pending, *d)
}
