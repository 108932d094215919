package ledger

import (
	"crypto/sha256"
	"slices"
)

// Order is a command with the name of the person who gave it (rule O1). Its idempotency key
// is the inner command's, so a repeat matches whether or not it is wrapped.
type Order struct {
	By        string
	Role      Role // checked if By is in the ledger, else the server's word
	Signature Signature
	Command   Command // one with a key, and no Order
}

func (*Order) Kind() CommandKind { return KindOrder }

func (o *Order) Fields(f *Fields) {
	f.Text("by", &o.By)
	Num(f, "role", &o.Role)
	o.Signature.Fields(f)
	var kind CommandKind
	if f.In == nil {
		kind = o.Command.Kind()
	}
	at := f.offset()
	Num(f, "kind", &kind)
	if f.In != nil {
		o.Command = NewCommand(kind)
		if o.Command == nil {
			f.In.FailUnknown("kind", at, uint64(kind))
			return
		}
		if typeOf(o.Command).keyed == nil {
			f.fail("kind", at, "got %d, which can't be in an order", kind)
			return
		}
	}
	o.Command.Fields(f)
}

// encodeCommand returns a command's bytes as the log has them.
func encodeCommand(cmd Command) []byte {
	var f Fields
	f.put(uint64(cmd.Kind()), 2)
	cmd.Fields(&f)
	return f.Out
}

// CommandHash returns the SHA-256 of a command's bytes. An approval names it, and so
// covers the values.
func CommandHash(cmd Command) [32]byte { return sha256.Sum256(encodeCommand(cmd)) }

// Unwrap returns the command inside an Order and a BookOnce, and any other as it is.
func Unwrap(cmd Command) Command {
	if o, ok := cmd.(*Order); ok {
		cmd = o.Command
	}
	if b, ok := cmd.(*BookOnce); ok {
		cmd = b.Command
	}
	return cmd
}

// OrderID numbers the orders, from 1.
type OrderID uint32

// OrderState is what has become of an order. Replicated numbers.
type OrderState uint8

// The states. OrderLapsed is never stored: it follows from the time.
const (
	OrderDone    OrderState = 1
	OrderWaiting OrderState = 2
	OrderRefused OrderState = 3
	OrderLapsed  OrderState = 4
)

// String returns the state's name.
func (s OrderState) String() string { return nameOf(s, "done", "waiting", "refused", "lapsed") }

// OrderRecord is a row of the table of orders. Approvals and refusals are rows too.
type OrderRecord struct {
	Order
	Key    string
	Given  Time
	State  OrderState
	Lapses Time      // 0: it never had to wait
	Fine   FineID    // that it has proposed; 0: none
	Votes  []OrderID // the orders that approved it
}

// Fields implements Lister.
func (r *OrderRecord) Fields(f *Fields) {
	r.Order.Fields(f)
	f.Text("key", &r.Key)
	Num(f, "given", &r.Given)
	Num(f, "state", &r.State)
	Num(f, "lapses", &r.Lapses)
	Num(f, "fine", &r.Fine)
	listOf(f, "votes", &r.Votes, func(id *OrderID, f *Fields) { Num(f, "id", id) })
}

// StateAt returns the order's state at a time.
func (r *OrderRecord) StateAt(now Time) OrderState {
	if r.State == OrderWaiting && now >= r.Lapses {
		return OrderLapsed
	}
	return r.State
}

// orders is the table of orders. Its maps are never ranged over.
type orders struct {
	rows    wide[OrderRecord]
	byKey   map[string]OrderID // of those that ever had to wait
	byFine  map[FineID]OrderID
	waiting []OrderID // may include some that have ended

	shared          OrderID           // how many were given before RevisionScopedKeys
	sharedKeyGivers map[string]string // who gave those, by their keys
}

func newOrders() orders {
	return orders{byKey: map[string]OrderID{}, byFine: map[FineID]OrderID{}, sharedKeyGivers: map[string]string{}}
}

func (l *Ledger) addOrder(r *OrderRecord) OrderID {
	l.ownMaps()
	i, row := l.orders.rows.add()
	*row = *r
	id := OrderID(i)
	if l.hasSharedKey(id) {
		l.orders.sharedKeyGivers[r.Key] = r.By
	}
	if r.Lapses != 0 {
		l.orders.byKey[l.storedKeyOf(id, r)] = id
	}
	if r.Fine != 0 {
		l.orders.byFine[r.Fine] = id
	}
	if r.StateAt(l.now) == OrderWaiting {
		l.orders.waiting = append(l.WaitingOrders(l.now), id)
	}
	return id
}

// applyOrder authorizes an order whose key is unused. It then carries it out, or queues it
// for approval.
func (l *Ledger) applyOrder(key string, o *Order) Result {
	var ck check
	ck.text("by", o.By, NameBytesMax)
	ck.role(o.Role)
	if res, ok := ck.result(); !ok {
		return res
	}
	waits, res := l.Authorize(l.now, key, o)
	if res.Code != CodeOK {
		return res
	}
	record := OrderRecord{Order: *o, Key: key, Given: l.now, State: OrderDone}
	if waits {
		return l.enqueue(&record)
	}
	res = l.execute(o)
	if res.Code != CodeOK {
		return res
	}
	if _, ok := o.Command.(*ProposeFine); ok { // it is recorded now, and issued once it is approved
		record.State, record.Fine, record.Lapses = OrderWaiting, FineID(res.ID), l.fines.get(int(res.ID)).Ends
	}
	l.addOrder(&record)
	return res
}

// applyUnnamed carries out a command that came outside an Order, if it needs no name: the
// servers' own commands, and all commands while there is no approval policy.
func (l *Ledger) applyUnnamed(key string, cmd Command) Result {
	o := Order{Command: cmd}
	if l.controls.Approvals != (ApprovalPolicy{}) {
		if _, res := l.Authorize(l.now, key, &o); res.Code != CodeOK {
			return res
		}
	}
	return l.execute(&o)
}

// execute carries out an authorized order. By is "" for a command that came without a name.
func (l *Ledger) execute(o *Order) Result {
	if id := l.ApprovedOrder(o.Command); id != 0 && o.By != "" {
		return l.vote(id, o)
	}
	if res := l.checkBounds(o.Command); res.Code != CodeOK {
		return res
	}
	res := typeOf(o.Command).keyed(l, o.Command)
	if res.Code != CodeOK {
		return res
	}
	switch c := o.Command.(type) {
	case *GrantAccess:
		l.people.rows.edit(int(res.ID)).CreatedBy = o.By
	case *ApproveFine:
		l.endOrder(l.orders.byFine[c.Fine], OrderDone)
	case *VoidFine:
		l.endOrder(l.orders.byFine[c.Fine], OrderRefused)
	}
	return res
}

// Rehearse carries a command out as if it were approved, and returns its result and
// entries. It is for a copy or Fork of the ledger, to show what an order would do.
func (l *Ledger) Rehearse(now Time, cmd Command) (Result, []Entry) {
	l.begin(now)
	res := l.execute(&Order{Command: cmd})
	l.collectDebts()
	return res, l.TakeEntries()
}

// OrderCount returns how many orders there are; ids run from 1 to it.
func (l *Ledger) OrderCount() OrderID { return OrderID(l.orders.rows.len()) }

// Order returns an order. Its command and its list may not be changed.
func (l *Ledger) Order(id OrderID) (OrderRecord, bool) { return rowOf(&l.orders.rows, id) }

// WaitingOrders returns the orders that wait for approval, oldest first.
func (l *Ledger) WaitingOrders(now Time) []OrderID {
	return slices.DeleteFunc(slices.Clone(l.orders.waiting), func(id OrderID) bool {
		return l.orders.rows.get(int(id)).StateAt(now) != OrderWaiting
	})
}

// KeyUsed reports whether a command without a giver, or any from before RevisionScopedKeys, was carried
// out or queued under an idempotency key. For an order, use Answered.
func (l *Ledger) KeyUsed(key string) bool {
	stored := l.scopeKey("", key).stored
	_, shared := l.lastingKey(key)
	_, scoped := l.lastingKey(stored)
	_, today := keyNamed(l, &l.brief[0], stored)
	_, earlier := keyNamed(l, &l.brief[1], stored)
	return shared || scoped || today || earlier || l.orders.byKey[key] != 0
}
