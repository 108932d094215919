package ledger

import "slices"

// Limits of orders that wait for approval.
const (
	ApprovalWindowMs = 7 * dayMs // after which an order lapses
	WaitingPerPerson = 1000
	waitingBytesMax  = 8 << 10 // above every valid command; one that waits isn't validated yet
)

// Approve is an operator's yes to a waiting order. The last one that is needed carries the
// order out; if the ledger refuses that, the approval is refused and the order goes on
// waiting. It must be inside an Order. Result.ID is the waiting order's id.
type Approve struct {
	Order OrderID
	Hash  [32]byte // CommandHash of its command
}

func (*Approve) Kind() CommandKind { return KindApprove }

func (c *Approve) Fields(f *Fields) {
	Num(f, "order", &c.Order)
	f.Raw("hash", c.Hash[:])
}

// RefuseOrder ends a waiting order without carrying it out. Any one operator may do that.
type RefuseOrder struct {
	Order    OrderID
	Operator string
	Why      string
}

func (*RefuseOrder) Kind() CommandKind { return KindRefuseOrder }

func (c *RefuseOrder) Fields(f *Fields) {
	Num(f, "order", &c.Order)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// enqueue keeps an order until enough operators have approved it (rule O2).
func (l *Ledger) enqueue(r *OrderRecord) Result {
	if n := len(encodeCommand(r.Command)); n > waitingBytesMax {
		return refuse(CodeInvalid, "command: %d bytes, at most %d", n, waitingBytesMax)
	}
	own := slices.DeleteFunc(l.WaitingOrders(l.now), func(id OrderID) bool { return l.orders.rows.get(int(id)).By != r.By })
	if len(own) >= WaitingPerPerson {
		return refuse(CodeInsufficient, "%d orders of %q wait for approval already", len(own), r.By)
	}
	r.State, r.Lapses = OrderWaiting, later(l.now, ApprovalWindowMs)
	return l.waitingResult(l.addOrder(r))
}

// waitingResult is the answer to a queued order, and to each repeat until it is done.
func (l *Ledger) waitingResult(id OrderID) Result {
	if _, res := l.waitingOrder(id); res.Code != CodeOK {
		return res
	}
	have, need := l.Approvers(l.now, id)
	res := refuse(CodeWaiting, "order %d waits for approval: %d of %d operators have agreed", id, len(have), need)
	res.ID = uint64(id)
	return res
}

func (l *Ledger) waitingOrder(id OrderID) (OrderRecord, Result) {
	r, ok := l.Order(id)
	if !ok {
		return r, refuse(CodeNotFound, "order %d not found", id)
	}
	if state := r.StateAt(l.now); state != OrderWaiting {
		return r, refuse(CodeClosed, "order %d no longer waits: it is %s", id, state)
	}
	return r, Result{}
}

// Approvers returns the operators whose yes to a waiting order counts at a time, its giver
// included, and how many are needed. A yes stops counting when its operator is barred, or
// when signatures are required and it lacks one by that operator's present key.
func (l *Ledger) Approvers(now Time, id OrderID) (have []string, need int) {
	r := l.orders.rows.get(int(id))
	for _, vote := range append([]OrderID{id}, r.Votes...) {
		o := l.orders.rows.get(int(vote))
		p, _ := l.Person(o.By)
		signed := o.Signed() && o.Signature.PublicKey == p.PublicKey
		if o.Role == RoleOperator && p.Barred(now) == "" && (signed || !l.controls.Approvals.Signed) && !slices.Contains(have, o.By) {
			have = append(have, o.By)
		}
	}
	need = l.controls.Approvals.Quorum()
	if r.Fine != 0 {
		need = max(need, 2) // rule F3
	}
	return have, need
}

// ApprovedOrder returns the order that a command approves, or 0.
func (l *Ledger) ApprovedOrder(cmd Command) OrderID {
	switch c := cmd.(type) {
	case *Approve:
		return c.Order
	case *ApproveFine:
		return l.orders.byFine[c.Fine]
	}
	return 0
}

// Action returns the command that the last approval of a waiting order carries out.
func (r *OrderRecord) Action(approver string) Command {
	if r.Fine != 0 {
		return &ApproveFine{Fine: r.Fine, Operator: approver}
	}
	return r.Command
}

// vote adds an approval to a waiting order, and carries the order out if it was the last.
func (l *Ledger) vote(id OrderID, approval *Order) Result {
	r, res := l.waitingOrder(id)
	if res.Code != CodeOK {
		return res
	}
	res.ID = uint64(r.Fine) // what an ApproveFine answers
	if c, ok := approval.Command.(*Approve); ok {
		res.ID = uint64(id)
		if c.Hash != CommandHash(r.Command) {
			return refuse(CodeInvalid, "hash: the approval is for other values than order %d has", id)
		}
	}
	have, need := l.Approvers(l.now, id)
	switch {
	case approval.By == r.By:
		return refuse(CodeSameOperator, "order %d was given by %q, who can't approve it too", id, r.By)
	case !slices.Contains(have, approval.By):
		have = append(have, approval.By)
	case len(have) < need: // else the quorum was lowered since, and a repeat completes the order
		return refuse(CodeSameOperator, "%q has approved order %d already", approval.By, id)
	}
	if len(have) >= need {
		if done := l.complete(id, &r, approval.By); done.Code != CodeOK {
			return done
		}
		l.endOrder(id, OrderDone)
	}
	l.orders.rows.edit(int(id)).Votes = append(slices.Clip(r.Votes), l.OrderCount()+1) // applyOrder adds that row next
	return res
}

// complete carries out an approved order under its own key, so that a repeat of the
// original request gets the real answer (rule M7).
func (l *Ledger) complete(id OrderID, r *OrderRecord, approver string) Result {
	if r.Fine != 0 {
		return l.execute(&Order{Command: r.Action(approver)})
	}
	if res := l.checkOthersPayouts(l.now, &r.Order); res.Code != CodeOK { // one may have started while the order waited
		return res
	}
	res := l.execute(&r.Order)
	if res.Code == CodeOK {
		input := l.inputOf(r.Command)
		l.remember(l.storedKeyOf(id, r), &input, &res)
	}
	return res
}

// approveNothing answers an Approve that names no order, or no operator. All others reach vote.
func (l *Ledger) approveNothing(c *Approve) Result {
	if _, res := l.waitingOrder(c.Order); res.Code != CodeOK {
		return res
	}
	return refuse(CodeForbidden, "an approval must name its operator")
}

func (l *Ledger) refuseOrder(c *RefuseOrder) Result {
	var ck check
	ck.text("operator", c.Operator, NameBytesMax)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	r, res := l.waitingOrder(c.Order)
	if res.Code == CodeOK && r.By != c.Operator && changesAccessOf(r.Command, c.Operator) { // else a stolen token could keep itself alive
		return refuse(CodeForbidden, "order %d is about the access of %q, who can't refuse it", c.Order, c.Operator)
	}
	if res.Code == CodeOK && r.Fine != 0 {
		res = l.voidFine(&VoidFine{Fine: r.Fine, Operator: c.Operator, Why: c.Why})
	}
	if res.Code != CodeOK {
		return res
	}
	l.endOrder(c.Order, OrderRefused)
	return Result{ID: uint64(c.Order)}
}

// changesAccessOf reports whether a command revokes or rotates the named person's access.
func changesAccessOf(cmd Command, name string) bool {
	switch c := cmd.(type) {
	case *RevokeAccess:
		return c.Name == name
	case *RotateAccess:
		return c.Name == name
	}
	return false
}

// endOrder sets the final state of an order, if there is one and it still waits.
func (l *Ledger) endOrder(id OrderID, state OrderState) {
	if r, _ := l.Order(id); r.State == OrderWaiting {
		l.orders.rows.edit(int(id)).State = state
	}
}
