package ledger

import (
	"fmt"
	"slices"
)

func (l *Ledger) stateOfOrders(st *State) {
	st.Controls = l.controls
	st.People = tableOf(&l.people.rows, func(_ int, row, out *Person) { *out = *row })
	st.Orders = tableOf(&l.orders.rows, func(_ int, row, out *OrderRecord) { *out = *row })
}

// HasOrders reports whether the state has people, orders or rules for them.
func (st *State) HasOrders() bool {
	return st.Controls != Controls{} || st.People.Count+st.Orders.Count > 0
}

func (l *Ledger) restoreOrders(st *State) error {
	if !st.HasOrders() {
		return nil
	}
	l.controls = st.Controls
	if p := &l.controls.Approvals; p.Operators > QuorumMax || p.Above < 0 {
		return fmt.Errorf("restore approval policy: %+v", *p)
	}
	if err := restoreTable("person", &st.People, func(_ int, p *Person) error {
		if res := l.checkGrant(&p.GrantAccess, p.Created); res.Code != CodeOK {
			return res.Err()
		}
		l.people.put(p)
		return nil
	}); err != nil {
		return err
	}
	return restoreTable("order", &st.Orders, func(id int, r *OrderRecord) error {
		missing := func(vote OrderID) bool { return int(vote) <= id || uint64(vote) > st.Orders.Count }
		if r.State < OrderDone || r.State > OrderRefused || r.Fine > l.FineCount() || slices.ContainsFunc(r.Votes, missing) ||
			r.State == OrderWaiting && l.ApprovedOrder(r.Command) != 0 {
			return fmt.Errorf("a %T in state %d, fine %d, votes %d", r.Command, r.State, r.Fine, r.Votes)
		}
		l.addOrder(r)
		return nil
	})
}
