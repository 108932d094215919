package wire

import (
	"iter"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// versionOf is the version that a state needs.
func versionOf(st *ledger.State) byte {
	switch {
	case st.LaterRevision >= ledger.RevisionUndo:
		return snapshotUndo
	case st.LaterRevision >= ledger.RevisionClaims:
		return snapshotClaims
	case st.LaterRevision != 0, len(st.Deadlines) > 0:
		return snapshotDollars
	case len(st.Locations) > 0:
		return snapshotLocated
	case st.Caps, slices.ContainsFunc(st.Fines, func(f ledger.Fine) bool { return f.Report != ledger.Report{} }):
		return snapshotChecked
	case st.HoldsEarnings:
		return snapshotHolds
	case st.Amended:
		return snapshotAmended
	case st.Forgetting.Turned != 0:
		return snapshotForgets
	case len(st.HostRecords) > 0, st.EarnedStake != ledger.EarnedStake{}:
		return snapshotMarket
	case st.RevisedTwice, len(st.Restrictions) > 0, st.Reductions, len(st.Recoveries) > 0:
		return snapshotScoped
	case slices.ContainsFunc(st.Pools, func(p ledger.Pool) bool { return p.Memo.Version > 0 }), len(st.StartedPayouts) > 0:
		return snapshotMemos
	case st.LastWebSession > 0, st.Invoices.Count > 0, st.CustomerTerms, len(st.Invitations) > 0,
		len(st.PayoutAddresses) > 0, len(st.Claims) > 0, len(st.GPUOffers) > 0, len(st.Receivers) > 0:
		return snapshotWeb
	case st.HasOrders():
		return snapshotOrders
	case len(st.ExtraOffers) > 0, st.ExtraLeases.Count > 0:
		return snapshotExtras
	case st.Revised:
		return snapshotRevised
	case slices.ContainsFunc(st.Pools, func(p ledger.Pool) bool { return p.Sized }):
		return snapshotSized
	case st.Turned != 0, slices.ContainsFunc(st.Corrections, func(c ledger.Correction) bool { return c.Lease == 0 }):
		return snapshotRefusals
	case len(st.Pools)+len(st.Standbys)+len(st.Devices) > 0:
		return snapshotPools
	}
	return snapshotVersion
}

// contents is what a snapshot has of a state, each part listed once for writing
// and reading. The tables stand in the order of the fields.
type contents struct {
	st      *ledger.State
	version byte
	lists   []table // read at once
	pools   []table // from snapshotPools on
	streams []table // read while the ledger is made of them
	refused []table // from snapshotRefusals on
	last    []table // from snapshotExtras on
	extra   uint64  // bytes
}

func contentsOf(st *ledger.State, version byte) *contents {
	correction := (*ledger.Correction).Fields
	if version >= snapshotRefusals {
		correction = func(c *ledger.Correction, f *ledger.Fields) {
			c.Fields(f)
			c.Deposit.Fields(f)
		}
	}
	pool := (*ledger.Pool).Fields
	if version >= snapshotSized {
		pool = func(p *ledger.Pool, f *ledger.Fields) {
			p.Fields(f)
			f.Bool("sized", &p.Sized)
			if version >= snapshotMemos {
				p.Memo.Fields(f)
			}
		}
	}
	customer := (*ledger.CustomerState).Fields
	if version >= snapshotRevised {
		customer = func(c *ledger.CustomerState, f *ledger.Fields) {
			c.Fields(f)
			ledger.Num(f, "owed", &c.Owed)
			if version >= snapshotWeb {
				ledger.Num(f, "credit", &c.Credit)
				ledger.Num(f, "status", &c.Status)
			}
		}
	}
	invoice := (*ledger.Invoice).Fields
	if version >= snapshotScoped {
		invoice = func(v *ledger.Invoice, f *ledger.Fields) {
			v.Fields(f)
			ledger.Num(f, "reduces", &v.Reduces)
		}
	}
	supplier := (*ledger.SupplierState).Fields
	if version >= snapshotMarket {
		supplier = func(s *ledger.SupplierState, f *ledger.Fields) {
			s.Fields(f)
			ledger.Num(f, "earned", &s.Earned)
			if version >= snapshotDollars {
				s.Claim.Fields(f)
				ledger.Num(f, "usd", &s.USD)
				f.Bool("suspended", &s.Suspended)
			}
			if version >= snapshotClaims {
				s.Recent.Fields(f)
			}
		}
	}
	job, lease, device := (*ledger.JobState).Fields, (*ledger.LeaseState).Fields, (*ledger.Device).Fields
	if version >= snapshotForgets {
		job = func(j *ledger.JobState, f *ledger.Fields) {
			j.Fields(f)
			j.Past.Fields(f)
		}
		lease = func(s *ledger.LeaseState, f *ledger.Fields) {
			s.Fields(f)
			f.Raw("input", s.Input[:])
			if version >= snapshotClaims {
				s.Row.Periods.Fields(f)
				s.Row.Recent.Fields(f)
				f.Bool("held_later", &s.Row.HeldLater)
				ledger.Num(f, "held_unconverted", &s.Row.HeldUnconverted)
			}
		}
		device = func(d *ledger.Device, f *ledger.Fields) {
			d.Fields(f)
			ledger.Num(f, "host", &d.Host)
		}
	}
	fine, extraLease := (*ledger.Fine).Fields, (*ledger.ExtraLease).Fields
	if version >= snapshotChecked {
		fine = func(v *ledger.Fine, f *ledger.Fields) {
			v.Fields(f)
			v.Report.Fields(f)
			if version >= snapshotClaims {
				v.FromClaim.Fields(f)
			}
			if version >= snapshotUndo {
				v.FromClaim.Issue.Fields(f)
			}
		}
		extraLease = func(x *ledger.ExtraLease, f *ledger.Fields) {
			x.Fields(f)
			x.Cap.Fields(f)
			if version >= snapshotDollars {
				ledger.Num(f, "cap.standby_hourly", &x.Cap.StandbyHourly)
			}
		}
	}
	hold := func(h *ledger.EarningsHold, f *ledger.Fields) {
		h.Fields(f)
		if version >= snapshotDollars {
			ledger.Num(f, "unconverted", &h.Unconverted)
			ledger.Num(f, "dollars", &h.Dollars)
			if version >= snapshotClaims {
				h.Periods.Fields(f)
				h.Shares.Fields(f)
				ledger.Num(f, "origin", &h.Origin)
				f.Bool("fined", &h.Fined)
				f.Bool("recovered", &h.Recovered)
			}
		}
	}
	withdrawal := func(w *ledger.Withdrawal, f *ledger.Fields) {
		w.Fields(f)
		if version >= snapshotClaims {
			w.Periods.Fields(f)
		}
	}
	balance := func(b *int64, f *ledger.Fields) { ledger.Num(f, "balance", b) }
	c := &contents{st: st, version: version,
		lists: []table{
			list("rates", &st.Rates, (*ledger.Rate).Fields),
			list("withdrawals", &st.Withdrawals, withdrawal),
			list("corrections", &st.Corrections, correction),
			list("unbondings", &st.Unbondings, (*ledger.Unbonding).Fields),
			list("fines", &st.Fines, fine),
			list("offences", &st.Offences, (*ledger.Offence).Fields),
			list("marks", &st.Marks, (*ledger.Mark).Fields),
		},
		pools: []table{
			list("pools", &st.Pools, pool),
			list("slots", &st.Slots, (*ledger.Slot).Fields),
			list("tenures", &st.Tenures, (*ledger.Tenure).Fields),
			list("members", &st.Members, (*ledger.Member).Fields),
			list("standbys", &st.Standbys, (*ledger.StandbyOffered).Fields),
			list("devices", &st.Devices, device),
			list("taken", &st.DevicesTaken, (*ledger.DeviceTaken).Fields),
		},
		streams: []table{
			stream("accounts", &st.Balances, new(int64), balance),
			stream("customers", &st.Customers, new(ledger.CustomerState), customer),
			stream("suppliers", &st.Suppliers, new(ledger.SupplierState), supplier),
			stream("hosts", &st.Hosts, new(ledger.HostState), (*ledger.HostState).Fields),
			stream("jobs", &st.Jobs, new(ledger.JobState), job),
			stream("leases", &st.Leases, &ledger.LeaseState{Row: new(ledger.LeaseRow)}, lease),
			stream("keys", &st.Keys, new(ledger.KeyState), (*ledger.KeyState).Fields),
		},
		refused: []table{
			stream("refused", &st.Refused[0], new(ledger.KeyState), (*ledger.KeyState).Fields),
			stream("refused", &st.Refused[1], new(ledger.KeyState), (*ledger.KeyState).Fields),
		},
	}
	if version >= snapshotExtras {
		c.pools = append(c.pools, list("extra offers", &st.ExtraOffers, (*ledger.ExtraOffered).Fields))
		c.last = []table{stream("extra leases", &st.ExtraLeases, new(ledger.ExtraLease), extraLease)}
	}
	if version >= snapshotOrders {
		c.last = append(c.last, stream("people", &st.People, new(ledger.Person), (*ledger.Person).Fields),
			stream("orders", &st.Orders, new(ledger.OrderRecord), (*ledger.OrderRecord).Fields))
	}
	if version >= snapshotWeb {
		c.pools = append(c.pools, list("web sessions", &st.WebSessions, (*ledger.WebSession).Fields))
		c.pools = append(c.pools, list("invitations", &st.Invitations, (*ledger.Invitation).Fields))
		c.pools = append(c.pools, list("payout addresses", &st.PayoutAddresses, (*ledger.PayoutAddress).Fields))
		c.pools = append(c.pools, list("claims", &st.Claims, (*ledger.ClaimWithdrawal).Fields))
		c.pools = append(c.pools, list("GPU offers", &st.GPUOffers, (*ledger.GPUOffer).Fields))
		c.pools = append(c.pools, list("receivers", &st.Receivers, (*ledger.Receiver).Fields))
		c.last = append(c.last, stream("invoices", &st.Invoices, new(ledger.Invoice), invoice))
	}
	if version >= snapshotMemos {
		c.pools = append(c.pools, list("started payouts", &st.StartedPayouts, (*ledger.StartedPayout).Fields))
	}
	if version >= snapshotScoped {
		c.pools = append(c.pools, list("restrictions", &st.Restrictions, (*ledger.RestrictPayouts).Fields))
		c.pools = append(c.pools, list("recoveries", &st.Recoveries, (*ledger.Recovery).Fields))
	}
	if version >= snapshotMarket {
		c.pools = append(c.pools, list("host records", &st.HostRecords, (*ledger.HostRecord).Fields))
	}
	if version >= snapshotForgets {
		c.addForgetting(st)
	}
	if version >= snapshotHolds {
		c.pools = append(c.pools, list("earnings holds", &st.EarningsHolds, hold))
	}
	if version >= snapshotLocated {
		c.pools = append(c.pools, list("locations", &st.Locations, (*ledger.Location).Fields))
	}
	if version >= snapshotDollars {
		c.pools = append(c.pools, list("sales", &st.Sales, (*ledger.Sale).Fields))
		c.pools = append(c.pools, list("deadlines", &st.Deadlines, (*ledger.LeaseDeadline).Fields))
	}
	if version >= snapshotClaims {
		c.pools = append(c.pools, list("claim_books", &st.ClaimBooks, ownFields), list("lease_parts", &st.LeaseParts, ownFields))
	}
	return c
}

func (c *contents) addForgetting(st *ledger.State) {
	run, key := (*ledger.Run).Fields, (*ledger.KeyState).Fields
	c.pools = append(c.pools,
		list("forgotten leases", &st.Gone.Leases, run),
		list("forgotten jobs", &st.Gone.Jobs, run),
		list("forgotten members", &st.Gone.Members, run),
		list("forgotten tenures", &st.Gone.Tenures, run),
		list("forgotten offences", &st.Gone.Offences, run),
		list("forgotten rates", &st.RatePages, func(entry *uint64, f *ledger.Fields) { ledger.Num(f, "entry", entry) }),
		list("recalled leases", &st.Recalled, (*ledger.RecallLease).Fields))
	c.last = append(c.last,
		stream("unsorted keys", &st.UnsortedKeys, new(ledger.KeyState), key),
		stream("brief keys", &st.BriefKeys[0], new(ledger.KeyState), key),
		stream("earlier brief keys", &st.BriefKeys[1], new(ledger.KeyState), key))
}

// Fields lists the head: what is in no table, and how many rows the tables have
// that every version knows.
func (c *contents) Fields(f *ledger.Fields) {
	c.st.Fields(f)
	for _, t := range slices.Concat(c.lists, c.streams) {
		ledger.Num(f, t.name, t.count)
	}
	ledger.Num(f, "extra", &c.extra)
}

// secondHead is the one of what came with snapshotPools and later.
type secondHead struct{ *contents }

// Fields implements ledger.Lister.
func (h secondHead) Fields(f *ledger.Fields) {
	for _, t := range slices.Concat(h.pools, h.last) {
		ledger.Num(f, t.name, t.count)
	}
	if h.version >= snapshotRefusals {
		ledger.Num(f, "turned", &h.st.Turned)
		ledger.Num(f, "refused", h.refused[0].count)
		ledger.Num(f, "refused before", h.refused[1].count)
	}
	if h.version >= snapshotRevised {
		f.Bool("revised", &h.st.Revised)
		ledger.Num(f, "losses", &h.st.Losses)
	}
	if h.version >= snapshotOrders {
		h.st.Controls.Fields(f)
	}
	if h.version >= snapshotWeb {
		ledger.Num(f, "last_web_session", &h.st.LastWebSession)
		f.Bool("customer_terms", &h.st.CustomerTerms)
	}
	if h.version >= snapshotScoped {
		f.Bool("revised_twice", &h.st.RevisedTwice)
		ledger.Num(f, "shared_key_orders", &h.st.SharedKeyOrders)
		f.Bool("reductions", &h.st.Reductions)
		f.Bool("payouts_held", &h.st.PayoutsHeld)
	}
	if h.version >= snapshotMarket {
		h.st.EarnedStake.Fields(f)
	}
	if h.version >= snapshotForgets {
		h.st.Forgetting.Fields(f)
	}
	if h.version >= snapshotAmended {
		f.Bool("amended", &h.st.Amended)
	}
	if h.version >= snapshotHolds {
		f.Bool("holds_earnings", &h.st.HoldsEarnings)
	}
	if h.version >= snapshotChecked {
		f.Bool("caps", &h.st.Caps)
	}
	if h.version >= snapshotDollars {
		ledger.Num(f, "later_revision", &h.st.LaterRevision)
		f.Bool("dollar_payouts", &h.st.DollarPayouts)
	}
}

// table is one table of a state.
type table struct {
	name  string
	count *uint64 // of its rows
	write func(*snapshotWriter)
	read  func(*snapshotReader)
}

// list is a table that is a slice. Its rows are appended one by one: the count is
// not trusted with an allocation.
func list[T any](name string, all *[]T, fields func(*T, *ledger.Fields)) table {
	n := uint64(len(*all))
	return table{name: name, count: &n,
		write: func(s *snapshotWriter) {
			writeTable(s, func(yield func(*T) bool) {
				for i := range *all {
					if !yield(&(*all)[i]) {
						return
					}
				}
			}, fields)
		},
		read: func(s *snapshotReader) {
			readTable(s, name, n, new(T), fields, func(row *T) bool {
				*all = append(*all, *row)
				return true
			})
		}}
}

// stream is a table that is read, each row into row, while the ledger is made of
// it. One that ends too early leaves why in s.err.
func stream[T any](name string, t *ledger.Table[T], row *T, fields func(*T, *ledger.Fields)) table {
	return table{name: name, count: &t.Count,
		write: func(s *snapshotWriter) { writeTable(s, t.Rows, fields) },
		read: func(s *snapshotReader) {
			t.Rows = func(yield func(*T) bool) { readTable(s, name, t.Count, row, fields, yield) }
		}}
}

func writeTable[T any](s *snapshotWriter, rows iter.Seq[*T], fields func(*T, *ledger.Fields)) {
	f := &s.fields
	f.Out = f.Out[:0]
	for row := range rows {
		if fields(row, f); len(f.Out) >= frameBytes {
			s.frame(f.Out)
			f.Out = f.Out[:0]
		}
	}
	if len(f.Out) > 0 {
		s.frame(f.Out)
	}
}

// readTable reads a table of n rows, each into row.
func readTable[T any](s *snapshotReader, name string, n uint64, row *T, fields func(*T, *ledger.Fields), yield func(*T) bool) {
	for i := uint64(0); i < n && s.err == nil; {
		stopped := false
		s.frame(name, func(d *decoder) {
			f := &ledger.Fields{In: d}
			for i < n && d.off < frameBytes && (d.left() > 0 || d.off == 0) {
				d.At(int(i))
				if fields(row, f); d.err != nil {
					return
				}
				i++
				if stopped = !yield(row); stopped {
					return
				}
			}
			if i < n && d.off < frameBytes {
				d.fail("end", d.off, nil, "the frame ends after %d bytes, %d rows are to come", d.off, n-i)
			}
		})
		if stopped {
			s.err = nil // whoever reads the rows has an error of its own
			return
		}
	}
}

// ownFields lists the fields of a row whose type the ledger doesn't export.
func ownFields[P ledger.Lister](row P, f *ledger.Fields) { row.Fields(f) }
