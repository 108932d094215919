package server

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/report"
)

const hitsMax = 50

// search collects the hits for a text.
type search struct {
	text           string // in lower case
	leases         map[ledger.LeaseID]ledger.Lease
	exact, partial []*joulev1.SearchHit
}

// add takes a hit that was found by name.
func (s *search) add(name string, hit *joulev1.SearchHit) {
	if strings.ToLower(name) == s.text {
		s.exact = append(s.exact, hit)
	} else if len(s.partial) <= hitsMax {
		s.partial = append(s.partial, hit)
	}
}

// checkText refuses what can't be part of any name or reference.
func checkText(field, text string) error {
	if len(text) > ledger.NomadNameBytesMax || strings.ContainsFunc(text, unicode.IsControl) {
		return invalid("%s: want at most %d bytes without control characters, got %.40q", field, ledger.NomadNameBytesMax, text)
	}
	return nil
}

// Search implements SettlementServiceHandler. An empty text has no hits.
func (s *Server) Search(ctx context.Context, r *joulev1.SearchRequest) (*joulev1.SearchResponse, error) {
	text := strings.TrimSpace(r.Text)
	if err := checkText("text", text); err != nil || text == "" {
		return &joulev1.SearchResponse{}, err
	}
	q := search{text: strings.ToLower(text)}
	if err := s.readForIndex(ctx, func(*ledger.Ledger) error { return nil }); err != nil {
		return nil, err
	}
	found, err := s.cfg.Reports.Search(ctx, text, hitsMax+1)
	if err != nil {
		return nil, err
	}
	kind, number := q.number()
	ids := found.Leases
	if strings.HasPrefix("lease", kind) {
		ids = append(slices.Clip(ids), ledger.LeaseID(number))
	}
	if q.leases, err = s.findLeases(ctx, ids); err != nil {
		return nil, err
	}
	err = s.part(ctx, func(l *ledger.Ledger) error {
		q.addNumbered(names{l}, kind, number)
		q.addFound(names{l}, &found)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for first, more := uint32(1), true; more; first += rowsPerRead {
		if err := s.part(ctx, func(l *ledger.Ledger) error { more = q.addPeople(l, first); return nil }); err != nil {
			return nil, err
		}
	}
	hits := slices.Concat(q.exact, q.partial)
	return &joulev1.SearchResponse{Hits: hits[:min(hitsMax, len(hits))], More: len(hits) > hitsMax}, nil
}

// numberPattern matches "12", "#12", "l12", "fine 12" and "withdrawal/12".
var numberPattern = regexp.MustCompile(`^([a-z]*)[ /#-]*([0-9]+)$`)

// numbered has the things besides leases that are known by a number. hit returns nil if there is none.
var numbered = []struct {
	kind string
	hit  func(names, uint32) *joulev1.SearchHit
}{
	{"fine", names.fineHit},
	{"order", names.orderHit},
	{"withdrawal", names.withdrawalHit},
	{"invoice", names.invoiceHit},
}

// number returns the text's number, or 0, and the beginning of the kind of thing that it names.
func (s *search) number() (kind string, number uint32) {
	m := numberPattern.FindStringSubmatch(s.text)
	if m == nil {
		return "", 0
	}
	n, err := strconv.ParseUint(m[2], 10, 32)
	if err != nil {
		return "", 0
	}
	return m[1], uint32(n)
}

func (s *search) addNumbered(n names, kind string, number uint32) {
	if v, ok := s.leases[ledger.LeaseID(number)]; ok && strings.HasPrefix("lease", kind) {
		s.exact = append(s.exact, n.leaseHit(&v))
	}
	for _, thing := range numbered {
		if hit := thing.hit(n, number); hit != nil && strings.HasPrefix(thing.kind, kind) {
			s.exact = append(s.exact, hit)
		}
	}
}

func (s *search) addFound(n names, found *report.Found) {
	for _, name := range found.Names {
		s.add(name.Text, n.nameHit(name))
	}
	for _, id := range found.Leases {
		if v, ok := s.leases[id]; ok && strings.HasPrefix(strings.ToLower(v.Alloc), s.text) {
			s.add(v.Alloc, n.leaseHit(&v))
		}
	}
	for _, p := range found.Payments {
		s.add(p.Ref, &joulev1.SearchHit{Target: ownedTarget("payment", p.Owner(), p.Entry), Title: "Payment " + p.Ref,
			Detail: fmt.Sprintf("%s of %s, %s, on %s", p.Kind, money.Format(money.Currency(p.Currency), p.Amount), p.Account,
				report.DayOf(p.Time).Time().Format(time.DateOnly))})
	}
}

// addPeople looks at some people from number first on, and reports whether there are more.
func (s *search) addPeople(l *ledger.Ledger, first uint32) bool {
	for i := range uint32(rowsPerRead) {
		p, ok := l.PersonByNumber(first + i)
		if !ok {
			return false
		}
		if strings.Contains(strings.ToLower(p.Name), s.text) {
			s.add(p.Name, &joulev1.SearchHit{Target: &joulev1.Target{Kind: "person", Name: p.Name}, Title: "Person " + p.Name,
				Detail: strings.TrimSpace(p.Role.String() + " " + p.Subject)})
		}
	}
	return true
}

// ownedTarget is a numbered thing of whoever owns an account.
func ownedTarget(kind, account string, number uint64) *joulev1.Target {
	t := &joulev1.Target{Kind: kind, Number: number}
	if party, name, _ := strings.Cut(account, "/"); party == "customer" {
		t.Customer = name
	} else {
		t.Supplier = name
	}
	return t
}

func (n names) nameHit(name report.Name) *joulev1.SearchHit {
	switch name.Of {
	case report.ByCustomer:
		return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "customer", Customer: name.Text}, Title: "Customer " + name.Text}
	case report.BySupplier:
		return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "supplier", Supplier: name.Text}, Title: "Supplier " + name.Text}
	case report.ByHost:
		owner := n.supplier(ledger.SupplierID(name.Owner))
		return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "host", Supplier: owner, Name: name.Text}, Title: "Host " + name.Text, Detail: "of " + owner}
	}
	owner := n.customer(ledger.CustomerID(name.Owner))
	return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "job", Customer: owner, Name: name.Text}, Title: "Job " + name.Text, Detail: "of " + owner}
}

func (n names) leaseHit(v *ledger.Lease) *joulev1.SearchHit {
	t := &joulev1.Target{Kind: "lease", Customer: n.customer(v.Customer), Supplier: n.supplier(v.Supplier), Number: uint64(v.ID)}
	return &joulev1.SearchHit{Target: t, Title: fmt.Sprintf("Lease L%d", v.ID), Detail: fmt.Sprintf("job %s of %s, on %s", v.Job, t.Customer, n.host(v.Host))}
}

func (n names) fineHit(id uint32) *joulev1.SearchHit {
	f, ok := n.l.Fine(ledger.FineID(id))
	if !ok {
		return nil
	}
	t := &joulev1.Target{Kind: "fine", Supplier: n.supplier(f.Plan.Supplier), Number: uint64(id)}
	return &joulev1.SearchHit{Target: t, Title: fmt.Sprint("Fine ", id), Detail: "of " + t.Supplier}
}

func (n names) orderHit(id uint32) *joulev1.SearchHit {
	o, ok := n.l.Order(ledger.OrderID(id))
	if !ok {
		return nil
	}
	return &joulev1.SearchHit{Target: &joulev1.Target{Kind: "order", Number: uint64(id)}, Title: fmt.Sprint("Order ", id), Detail: order.Describe(o.Command)}
}

func (n names) withdrawalHit(id uint32) *joulev1.SearchHit {
	w, ok := n.l.Withdrawal(ledger.WithdrawalID(id))
	if !ok {
		return nil
	}
	a, _ := n.l.Account(w.Account)
	return &joulev1.SearchHit{Target: ownedTarget("withdrawal", a.Name, uint64(id)), Title: fmt.Sprint("Withdrawal ", id),
		Detail: money.Format(money.Currency(w.Currency), w.Amount) + " from " + a.Name}
}
