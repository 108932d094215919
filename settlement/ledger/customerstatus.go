package ledger

import "cmp"

// CustomerStatus says whether a customer may run tasks (rule M11). Replicated numbers.
type CustomerStatus uint8

// The statuses.
const (
	CustomerActive    CustomerStatus = 0
	CustomerSuspended CustomerStatus = 1
	CustomerClosed    CustomerStatus = 2
)

// String returns the status's name.
func (s CustomerStatus) String() string { return nameOf(s+1, "active", "suspended", "closed") }

// SuspendCustomer stops a customer's tasks, and refuses its new leases and requests for
// withdrawals. Result.ID is how many leases it has open.
type SuspendCustomer struct{ Customer, Why string }

func (*SuspendCustomer) Kind() CommandKind { return KindSuspendCustomer }

func (c *SuspendCustomer) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	f.Text("why", &c.Why)
}

// ResumeCustomer makes a suspended or closed customer active. Tasks that were told to stop still do.
type ResumeCustomer struct{ Customer string }

func (*ResumeCustomer) Kind() CommandKind { return KindResumeCustomer }

func (c *ResumeCustomer) Fields(f *Fields) { f.Text("customer", &c.Customer) }

// CloseCustomer requests withdrawals of all that a customer has, and refuses its leases and
// deposits from then on. PaidBack reads its Result.
type CloseCustomer struct {
	Customer, Why  string
	USDTo, JouleTo string // where each balance shall go; may be "" if it is 0
}

func (*CloseCustomer) Kind() CommandKind { return KindCloseCustomer }

func (c *CloseCustomer) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	f.Text("why", &c.Why)
	f.Text("usd_to", &c.USDTo)
	f.Text("joule_to", &c.JouleTo)
}

// PaidBack returns the withdrawals of a CloseCustomer. Its Result.ID has up to two, in 32 bits
// each, since that is all that a repeat under the key gets.
func PaidBack(res Result) (ids []WithdrawalID) {
	for _, id := range []WithdrawalID{WithdrawalID(res.ID >> 32), WithdrawalID(res.ID)} {
		if id != 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// CustomerStatusSet records a customer's new status. The order says who set it, and why.
type CustomerStatusSet struct {
	Customer CustomerID
	Status   CustomerStatus
}

func (*CustomerStatusSet) Kind() EntryKind { return EntryCustomerStatus }

func (s *CustomerStatusSet) Fields(f *Fields) {
	Num(f, "customer", &s.Customer)
	Num(f, "status", &s.Status)
}

// checkedCustomer ends a command's checks by finding its customer. It returns 0 with a refusal.
func (l *Ledger) checkedCustomer(ck *check, name string) (CustomerID, Result) {
	ck.name("customer", name)
	if res, ok := ck.result(); !ok {
		return 0, res
	}
	if id, ok := customerNamed(l, name); ok {
		return id, Result{}
	}
	return 0, refuse(CodeNotFound, "customer %q not found", name)
}

func (l *Ledger) status(id CustomerID) CustomerStatus { return l.customers.get(int(id)).status }

func (l *Ledger) setStatus(id CustomerID, status CustomerStatus) {
	if l.status(id) != status {
		l.customers.edit(int(id)).status = status
		l.note(&CustomerStatusSet{Customer: id, Status: status})
	}
}

func (l *Ledger) refuseInactive(code Code, id CustomerID) Result {
	return refuse(code, "customer %q is %s: an operator must resume it first", l.customerName(id), l.status(id))
}

// checkMayLease refuses a customer who isn't active with the same code as one in debt, which
// hosts of all versions know.
func (l *Ledger) checkMayLease(id CustomerID) (Result, bool) {
	if l.status(id) != CustomerActive {
		return l.refuseInactive(CodeInsufficient, id), false
	}
	return l.checkNoDebt(id)
}

// suspendCustomer leaves the leases open until their hosts have stopped them, so that suppliers
// are paid to the end.
func (l *Ledger) suspendCustomer(c *SuspendCustomer) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	id, res := l.checkedCustomer(&ck, c.Customer)
	if id == 0 {
		return res
	}
	if l.status(id) == CustomerClosed {
		return l.refuseInactive(CodeClosed, id)
	}
	l.setStatus(id, CustomerSuspended)
	for at := l.running.first(id); at != 0; at = l.running.next(at) {
		le := l.leases.edit(int(at))
		le.Stop = cmp.Or(le.Stop, CloseOperator)
	}
	return Result{ID: uint64(l.running.count(id))}
}

func (l *Ledger) resumeCustomer(c *ResumeCustomer) Result {
	id, res := l.checkedCustomer(new(check), c.Customer)
	if id != 0 {
		l.setStatus(id, CustomerActive)
	}
	return res
}

// closeCustomer may be repeated, to pay back what a refund or a failed withdrawal has brought since.
func (l *Ledger) closeCustomer(c *CloseCustomer) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	id, res := l.checkedCustomer(&ck, c.Customer)
	if id == 0 {
		return res
	}
	if res, ok := l.checkSettled(id); !ok {
		return res
	}
	var requests []RequestWithdrawal
	for _, back := range []struct {
		currency  Currency
		field, to string
	}{{USD, "usd_to", c.USDTo}, {JOULE, "joule_to", c.JouleTo}} {
		left := l.balance(l.customers.get(int(id)).account(back.currency))
		if back.to != "" {
			ck.text(back.field, back.to, RefBytesMax)
		} else if left > 0 {
			ck.failf("%s must say where to pay back the %s that customer %q has left", back.field, money(left, back.currency), c.Customer)
		}
		if left > 0 {
			requests = append(requests, RequestWithdrawal{Party: PartyCustomer, Name: c.Customer, Currency: back.currency, Amount: left, To: back.to})
		}
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	if res := l.checkRestrictions(id, USD, l.balance(l.customers.get(int(id)).account(USD))); res.Code != CodeOK {
		return res
	}
	if res := l.checkRemedies(id, l.balance(l.customers.get(int(id)).account(JOULE))); res.Code != CodeOK {
		return res
	}
	if res := l.checkNotHeld(); res.Code != CodeOK {
		return res
	}
	l.setStatus(id, CustomerClosed)
	for i := range requests {
		res.ID = res.ID<<32 | l.requestWithdrawal(&requests[i]).ID
	}
	return res
}

// checkSettled refuses a customer whose balance isn't final, or isn't all its own.
func (l *Ledger) checkSettled(id CustomerID) (Result, bool) {
	switch c, name := l.customers.get(int(id)), l.customerName(id); {
	case l.running.count(id) > 0:
		return refuse(CodeInsufficient, "customer %q still has open leases, such as L%d: suspend it, and wait until they have ended", name, l.running.first(id)), false
	case l.balance(c.hold(c.payIn)) > 0:
		return refuse(CodeInsufficient, "customer %q has charges that wait for a rate", name), false
	case l.creditLine(id) > 0:
		return refuse(CodeInsufficient, "customer %q has a credit line of %s: set it to 0 first", name, money(l.creditLine(id), USD)), false
	}
	return l.checkNoDebt(id)
}

func (l *Ledger) hasCustomerTerms() bool {
	for _, c := range l.customers.all() {
		if c.status != CustomerActive || c.credit != 0 {
			return true
		}
	}
	return false
}
