package ledger_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// This file makes the commands of TestModelOfEveryCommand. They mostly fit the ledger's state.
// A new kind of command needs a line in one of the topics.

func choose[T any](w *twins, values ...T) T { return values[w.IntN(len(values))] }

// latest returns one of a table's last few numbers.
func latest[ID ~uint32 | ~uint64](w *twins, last ID) ID {
	return last - min(last, ID(choose(w, 0, 0, 0, 1, 1, 2, 3, 10)))
}

// seldom returns rare one time in n.
func (w *twins) seldom(n int, rare, usual ledger.Command) ledger.Command {
	if w.IntN(n) == 0 {
		return rare
	}
	return usual
}

func (w *twins) unique() string {
	w.serial++
	return fmt.Sprint("n", w.serial)
}

// party names a customer, a supplier or a host. Those named a and b are there from the start, and never end.
func (w *twins) party() string { return choose(w, "a", "a", "a", "b", "b", "b", w.visitor()) }

func (w *twins) visitor() string { return choose(w, "c", "d") }

func (w *twins) lease() ledger.LeaseID { return latest(w, w.l.LeaseCount()) }

func (w *twins) secret() [32]byte { return [32]byte{byte(1 + w.IntN(5))} }

func (w *twins) reference() string { return choose(w, w.unique(), fmt.Sprint("card", w.IntN(4))) }

func (w *twins) furnish() {
	commands := []ledger.Command{&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"},
		&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 100_000 * joule, Ref: "sold"},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 10 * joule, UnbondMs: 21 * oneDay}},
		ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, "")}
	for i, name := range []string{"a", "b"} {
		payIn := []ledger.Currency{ledger.USD, ledger.JOULE}[i]
		commands = append(commands, &ledger.CreateCustomer{Name: name, Namespace: name, PayIn: payIn},
			&ledger.Deposit{Customer: name, Currency: payIn, Amount: choose[int64](w, usd/10, 100*usd, 100*usd), Ref: "d"}, &ledger.CreateSupplier{Name: name},
			&ledger.EnrollHost{Name: name, Supplier: name, Class: ledger.ClassCrowd, PublicKey: [32]byte{name[0]}},
			&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: usd}},
			&ledger.Bond{Supplier: name, Amount: 1000 * joule, From: ledger.BondDeposit, Ref: "b"})
	}
	if w.IntN(20) == 0 { // enough to forget some, beyond those of an average
		for range 2*ledger.RatesPerPage + 4096 {
			commands = append(commands, &ledger.ProposeRate{NUSDPerJoule: 50_000_000})
		}
	}
	var envelopes []ledger.Envelope
	for _, cmd := range commands {
		envelopes = append(envelopes, ledger.Envelope{Key: w.unique(), Command: cmd})
	}
	w.apply(envelopes...)
}

type commands = []ledger.Command

// topics returns the sources of a run's commands. Each run favours a few, so that it gets deep into them.
func (w *twins) topics() []func() commands {
	all := []func() commands{w.parties, w.offers, w.rates, w.payments, w.withdrawals, w.corrections, w.stakes, w.fines,
		w.chargebacks, w.sales, w.pools, w.people, w.customers, w.notices}
	topics := append([]func() commands{w.leases, w.leases, w.leases, w.leases, w.chores, w.chores}, all...)
	for range 2 {
		favourite := choose(w, append(all, w.fines, w.fines, w.pools, w.chargebacks, w.sales)...)
		topics = append(topics, favourite, favourite, favourite)
	}
	return topics
}

func (w *twins) chores() commands {
	return commands{&ledger.Tick{}, &ledger.Tick{}, &ledger.Tick{}, &ledger.Forget{}, &ledger.Forget{}, &ledger.Forget{},
		choose[ledger.Command](w, &ledger.ForgetRefusals{}, &ledger.BuildStakes{}),
		w.seldom(8, &ledger.StartRecovery{Server: "s1", Backup: w.IntN(2) == 0, Since: w.now, At: w.now},
			w.seldom(4, &ledger.NoteRecovery{Server: "s1", Block: 1, At: w.now}, &ledger.ConfirmRecovery{Why: "w"}))}
}

func (w *twins) parties() commands {
	name := w.visitor()
	key := ledgertest.Key(name)
	join := &ledger.JoinHost{SecretHash: w.secret(), Name: name, PublicKey: [32]byte(key.Public().(ed25519.PublicKey))}
	join.Signature = [64]byte(ed25519.Sign(key, join.SigningBytes()))
	return commands{&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: choose(w, ledger.USD, ledger.JOULE)}, &ledger.CreateSupplier{Name: name},
		&ledger.EnrollHost{Name: name, Supplier: w.party(), Class: ledger.ClassDatacenter, PublicKey: [32]byte{name[0]}}, &ledger.RetireHost{Host: name},
		&ledger.CreateInvitation{Supplier: w.party(), Class: ledger.ClassCrowd, SecretHash: w.secret(), Uses: 2, ForMs: 7 * oneDay},
		&ledger.RevokeInvitation{Invitation: latest(w, w.l.InvitationCount())}, join,
		&ledger.RecordFault{Host: w.party(), Weight: 100, Why: "w", Outage: w.IntN(2) == 0},
		&ledger.RecordMeasurement{Host: w.party(), Speed: 900, GPUs: []ledger.GPUCard{{Model: "A100", MemoryMiB: 1024}}},
		&ledger.DiscardMeasurement{Host: w.party()},
		&ledger.RecordRoundTrips{Host: w.party(), RoundTrips: []ledger.RoundTrip{{Gateway: "g1", Ms: 15}}, Refutes: choose(w, ledger.Refutation{}, ledger.Refutation{Country: "DE", Why: "w"})},
		&ledger.SetCountry{Host: w.party(), Country: choose(w, "", "DE", "FR"), Overrule: w.IntN(4) == 0},
		&ledger.SetQuarantine{Host: w.party(), State: ledger.Quarantine(w.IntN(3))}}
}

func (w *twins) offers() commands {
	offer := &ledger.SetOffer{Host: w.party(), Prices: ledger.Prices{Base: choose[ledger.NUSD](w, 12_345, usd), CPU: 1_000_003, GPU: usd}, StandbyPercent: choose[uint8](w, 0, 30)}
	if i := w.IntN(2 * dimension.Extras); i < dimension.Extras {
		offer.Extra[i].Set, offer.Extra[i].Price = true, choose[ledger.NUSD](w, 0, 1000)
	}
	if w.IntN(5) == 0 {
		offer.GPUPrices = new(choose(w, nil, []ledger.GPUPrice{{Model: "A100", Price: 2 * usd}}))
	}
	return commands{offer, offer, offer, &ledger.SetPolicy{FeePPM: choose[uint32](w, 0, 20_000), SliceMs: choose[uint32](w, 5000, 60_000)}}
}

func (w *twins) rates() commands {
	rate := ledger.NUSD(49_000_000 + w.IntN(2_000_000))
	return commands{&ledger.SetRate{NUSDPerJoule: rate}, &ledger.ProposeRate{NUSDPerJoule: rate},
		&ledger.OverrideRate{Rate: w.l.RateCount(), ForMs: 60_000, Operator: "ann", Why: "w"},
		&ledger.SetRateGuard{RateGuard: ledger.RateGuard{MaxAgeMs: choose[uint64](w, 0, 60_000), DeviationPPM: choose[uint32](w, 0, 15_000), WindowMs: 60_000}}}
}

func (w *twins) leases() commands {
	open := openCommand(w.unique(), func(c *ledger.OpenLease) {
		c.Host, c.Namespace, c.Job = w.party(), w.party(), choose(w, "j", "capped", "pool", "pool", "j/"+w.unique())
		c.Budget, c.Slots = map[string]ledger.NUSD{"capped": usd / 5}[c.Job], map[string]uint16{"pool": choose[uint16](w, 1, 2)}[c.Job]
		c.Cap = choose[ledger.NUSD](w, 0, 0, 0, 100_000, usd+100_000, 4*usd)
		if c.Cap != 0 && c.Slots != 0 {
			c.StandbyCap = choose[ledger.NUSD](w, 0, 50_000, usd/3, 5*usd)
		}
		switch n := w.IntN(10); {
		case n < dimension.Extras:
			c.Extra[n].MaxPerMs = 1000
		case n > 7:
			c.Resources.GPUs, c.Devices, c.Cards = 1, []string{"GPU-" + c.Host}, choose(w, nil, []string{"A100"})
		}
	})
	return commands{open, open, open, w.usage(), w.usage(), w.usage(), &ledger.TopUpLease{Lease: w.lease(), Slices: 3},
		w.seldom(3, &ledger.SetLeaseDeadline{Lease: w.lease(), Ms: choose[uint64](w, 0, 1000, 60_000)}, w.usage()),
		w.seldom(3, &ledger.BackdateLeaseDeadline{Lease: w.lease(), AgoMs: choose[uint64](w, 0, 1000, 1<<63)}, w.usage()),
		&ledger.CloseLease{Lease: choose(w, w.lease(), w.oldestOpen()), Reason: choose(w, ledger.CloseOperator, ledger.CloseHostLost)}}
}

func (w *twins) oldestOpen() ledger.LeaseID {
	id, _ := w.l.NextOpenLease(0)
	return id
}

func (w *twins) usage() ledger.Command {
	id := choose(w, w.lease(), w.lease(), w.oldestOpen())
	le, _ := w.l.Lease(id)
	ms := le.Billed.WallMs + choose[uint64](w, 0, 1000, 60_000)
	r := ledger.Record{Lease: id, Seq: le.LastSeq + choose[uint64](w, 0, 1, 1, 1, 1, 2), Epoch: le.Epoch, Prev: le.LastHash, Known: ledger.KnownAll,
		Active: ledger.Totals{WallMs: ms, CPUMs: ms / 2, GPUMs: ms}, Standby: ledger.Totals{WallMs: le.Standby.WallMs + choose[uint64](w, 0, 0, 500)},
		Final: w.IntN(3) == 0, Compact: w.IntN(2) == 0}
	if le.Epoch == 0 {
		r.Active = ledger.Totals{}
	}
	if i := w.IntN(2 * dimension.Extras); i < dimension.Extras && r.Compact {
		r.Extra.Known, r.Extra.Active[i] = 1<<i, r.Active.WallMs*1000
	}
	return &ledger.UsageBatch{Host: max(le.Host, 1), Records: []ledger.Record{sealed(r)}}
}

func (w *twins) pools() commands {
	member := w.lease()
	if n := latest(w, w.l.MemberCount()); n > 0 {
		member = w.l.MemberLease(n)
	}
	at, _ := w.l.Place(member)
	id := ledger.SlotID(1)
	if slots := w.l.SlotsOf(at.Pool, nil); len(slots) > 0 {
		id = choose(w, slots...)
	}
	slot, _ := w.l.Slot(id)
	var until ledger.Time
	if slot.Holder != 0 {
		until = w.now
	}
	why := choose(w, ledger.MoveUnsaid, ledger.MoveHostSilent, ledger.MoveSpread, ledger.MoveCheaper)
	activate := &ledger.ActivateSlot{Slot: id, After: slot.Epoch, Lease: member, Until: until, Why: why}
	return commands{activate, activate, activate, &ledger.SuspendSlot{Slot: id, Epoch: slot.Epoch}, &ledger.FreeSlot{Slot: id, Epoch: slot.Epoch, Until: until},
		&ledger.SizePool{Pool: slot.Pool, Slots: uint16(w.IntN(3))}, &ledger.GrantOvertime{Lease: member, Ms: 1000},
		&ledger.SetMemo{Lease: member, Epoch: at.Epoch, After: at.MemoVersion, Text: w.unique()},
		&ledger.OpenPool{Namespace: w.party(), Job: choose(w, "pool", "asleep", "j"), Group: "g", Slots: uint16(w.IntN(2))}}
}

// perhapsOnce puts half of the commands in a BookOnce.
func (w *twins) perhapsOnce(cmd ledger.Command) ledger.Command {
	return w.seldom(2, &ledger.BookOnce{Command: cmd}, cmd)
}

func (w *twins) payments() commands {
	card, currency := fmt.Sprint("card", w.IntN(4)), choose(w, ledger.USD, ledger.JOULE)
	return commands{&ledger.BookOnce{Command: &ledger.Deposit{Customer: "a", Currency: ledger.USD, Amount: 50 * usd, Ref: card}},
		w.perhapsOnce(&ledger.Deposit{Customer: w.party(), Currency: currency, Amount: 50 * usd, Ref: w.unique()}),
		w.perhapsOnce(&ledger.Mint{Amount: 1000 * joule, Ref: w.reference()}),
		w.perhapsOnce(&ledger.Withdraw{Party: ledger.PartyCustomer, Name: w.party(), Currency: currency, Amount: 40 * usd, Ref: w.reference()}),
		&ledger.SupplierDeposit{Supplier: w.party(), Amount: 10 * joule, Ref: w.reference()},
		&ledger.ReversePayment{Customer: "a", Amount: 30 * usd, Ref: w.reference(), Operator: "ann", Why: "w", Deposits: []ledger.ReversedDeposit{{Ref: card, Amount: 50 * usd}}},
		&ledger.RestrictPayouts{Customer: "a", Ref: card, Amount: choose[ledger.NUSD](w, 0, 50*usd), Until: choose(w, 0, w.now+5*oneDay)}}
}

// chargebacks leaves customer a with little but card money, so that its suppliers' earnings are held.
func (w *twins) chargebacks() commands {
	card := fmt.Sprint("card", w.IntN(4))
	funds, _ := w.l.AccountByName("customer/a", ledger.USD)
	return commands{&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "a", Currency: ledger.USD, Amount: funds.Balance, Ref: w.unique()},
		&ledger.BookOnce{Command: &ledger.Deposit{Customer: "a", Currency: ledger.USD, Amount: 50 * usd, Ref: card}},
		&ledger.RestrictPayouts{Customer: "a", Ref: card, Amount: 50 * usd, Until: w.now + choose[ledger.Time](w, 60_000, 5*oneDay)},
		&ledger.RestrictPayouts{Customer: "a", Ref: "dispute", Until: choose(w, 0, ledger.UntilLifted)},
		&ledger.ReversePayment{Customer: "a", Amount: 50 * usd, Ref: w.unique(), Operator: "ann", Why: "w", Deposits: []ledger.ReversedDeposit{{Ref: card, Amount: 50 * usd}}},
		w.seldom(4, &ledger.RestrictPayouts{Customer: "a", Ref: ledger.EarningsRefPrefix + w.party()}, &ledger.WriteOff{Customer: "a", Operator: "ann", Why: "w"})}
}

func (w *twins) withdrawals() commands {
	id := latest(w, w.l.WithdrawalCount())
	row, _ := w.l.Withdrawal(id)
	earnings, _ := w.l.AccountByName("supplier/"+w.party(), ledger.JOULE)
	return commands{&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "a", Currency: ledger.USD, Amount: 20 * usd, To: "bank"},
		&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: w.party(), Currency: ledger.JOULE, Amount: 1000, To: choose(w, "", "chain")},
		&ledger.RequestWithdrawal{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: joule, To: "chain"},
		&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: w.party(), Currency: ledger.JOULE, To: choose(w, "", "chain", "chain"), AutoFrom: w.Int64N(2)},
		&ledger.RequestDuePayout{Account: earnings.ID}, &ledger.ClaimWithdrawal{Withdrawal: id, Operator: "ann"},
		&ledger.StartPayout{Withdrawal: id, Currency: row.Currency, Amount: row.Amount, To: row.To, Operator: "ann"},
		w.perhapsOnce(&ledger.ConfirmWithdrawal{Withdrawal: id, Ref: w.reference()}),
		&ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{id, id + 1}[:1+w.IntN(2)], Ref: w.reference()},
		choose[ledger.Command](w, &ledger.FailWithdrawal{Withdrawal: id, Why: "w"}, &ledger.CancelWithdrawal{Withdrawal: id})}
}

// sales has suppliers take their earnings in USD, while the operator tries to empty the treasury.
func (w *twins) sales() commands {
	name := w.party()
	supplier, _ := w.l.Supplier(name)
	payable := int64(w.l.PayableDollars(w.now, supplier.ID))
	sale := &ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: name, Currency: ledger.USD, Amount: choose(w, payable, payable/3, payable+1), To: choose(w, "", "bank", "bank")}
	treasury, _ := w.l.AccountByName("treasury", ledger.USD)
	profit := choose(w, treasury.Balance, treasury.Balance-int64(w.l.ClaimedDollars()))
	id := latest(w, w.l.WithdrawalCount())
	return commands{&ledger.SetDollarPayouts{On: w.IntN(8) > 0}, sale, sale,
		w.perhapsOnce(&ledger.Withdraw{Party: ledger.PartySupplier, Name: name, Currency: ledger.USD, Amount: sale.Amount, Ref: w.reference()}),
		&ledger.ConfirmWithdrawal{Withdrawal: id, Ref: w.unique()}, &ledger.FailWithdrawal{Withdrawal: id, Why: "w"},
		&ledger.SetRate{NUSDPerJoule: choose[ledger.NUSD](w, 5_000_000, 50_000_000, 500_000_000)},
		&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.USD, Amount: profit, Ref: w.unique()},
		choose[ledger.Command](w, &ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: name, Currency: ledger.USD, To: "bank"},
			&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: name, Currency: ledger.JOULE, Amount: int64(w.l.Payable(w.now, supplier.ID)) / 2, To: "chain"}),
		w.seldom(4, &ledger.SuspendSupplier{Supplier: name, Why: "w"}, &ledger.ResumeSupplier{Supplier: name})}
}

func (w *twins) corrections() commands {
	forgotten := latest(w, w.l.LastForgotten())
	leg := choose(w, ledger.CorrectionLeg{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1},
		ledger.CorrectionLeg{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: choose(w, ledger.USD, ledger.JOULE), Amount: 1000})
	correct := w.perhapsOnce(&ledger.Correct{Lease: choose(w, w.lease(), forgotten), Entry: 1, Operator: "ann", Why: w.reference(), Legs: []ledger.CorrectionLeg{leg}})
	deposit := choose(w, w.deposits...)
	account, _ := w.l.Account(deposit.Transfer.Credit)
	return commands{correct, correct,
		&ledger.RecallLease{Lease: forgotten, Customer: ledger.CustomerID(1 + w.IntN(2)), Host: 1, Charged: usd, Paid: joule, Fee: ledger.NJ(w.IntN(2))},
		w.perhapsOnce(&ledger.CorrectDeposit{Entry: deposit.Seq, Customer: strings.TrimPrefix(account.Name, "customer/"), Currency: account.Currency,
			Deposited: deposit.Transfer.Amount, To: choose(w, "", "", w.party()), Amount: choose(w, 0, 1, deposit.Transfer.Amount), Operator: "ann", Why: "w"}),
		&ledger.WriteOff{Customer: "a", Amount: ledger.NUSD(w.IntN(2)), Operator: "ann", Why: "w"}}
}

func (w *twins) stakes() commands {
	return commands{w.perhapsOnce(&ledger.Bond{Supplier: w.party(), Amount: 100 * joule, From: ledger.BondDeposit, Ref: w.reference()}),
		&ledger.Bond{Supplier: w.party(), Amount: 1000, From: ledger.BondEarnings}, &ledger.Unbond{Supplier: w.party(), Amount: choose[ledger.NJ](w, joule, 300*joule)},
		w.perhapsOnce(&ledger.BuyStake{Supplier: w.party(), Paid: usd, Ref: w.reference()}),
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 10 * joule, FactorPPM: choose[uint32](w, 0, 300_000), UnbondMs: choose[uint64](w, 60_000, 7*oneDay, 21*oneDay)}},
		&ledger.SetEarnedStake{EarnedStake: choose(w, ledger.EarnedStake{}, ledger.EarnedStake{SharePPM: 200_000, Starter: usd})}}
}

func (w *twins) fines() commands {
	id := latest(w, w.l.FineCount())
	fine, _ := w.l.Fine(id)
	fined, _ := w.l.SupplierByID(fine.Plan.Supplier)
	offence, _ := w.l.OffenceByNumber(latest(w, w.l.OffenceCount()))
	breach := choose(w, ledger.FineCase{Supplier: w.party()}, ledger.FineCase{Lease: w.lease()})
	breach.Reason, breach.Evidence = ledger.FineBreach, []ledger.Evidence{{Entry: latest(w, w.l.EntryCount())}}
	propose, approve := &ledger.ProposeFine{Operator: "ann", Why: "w", FineCase: breach}, &ledger.ApproveFine{Fine: id, Operator: "bob"}
	schedule := w.l.Policy().Fines
	schedule.AppealMs = choose[uint64](w, 60_000, oneDay, 7*oneDay)
	reported, _ := w.l.Lease(w.lease())
	reporter, _ := w.l.CustomerByID(reported.Customer)
	report := &ledger.ReportLease{Lease: reported.ID, Customer: reporter.Name, Why: "w"}
	if fine.AwaitsOperator() {
		propose = &ledger.ProposeFine{Operator: "ann", Why: "w", FineCase: fine.Case}
	}
	return commands{propose, propose, approve, approve, report, &ledger.AppealFine{Fine: id, Supplier: fined.Name, Why: "w"},
		&ledger.IssueFine{FineCase: ledger.FineCase{Lease: offence.Lease, Reason: offence.Reason, Evidence: []ledger.Evidence{offence.Evidence}}},
		w.seldom(3, &ledger.SetFineSchedule{FineSchedule: schedule}, &ledger.VoidFine{Fine: id, Operator: "ann", Why: "w"})}
}

func (w *twins) people() commands {
	name := w.visitor()
	grant := choose(w, ledgertest.Grant(name, ledger.RoleCashier, ""), ledgertest.Grant(name, ledger.RoleCustomer, "a"))
	grant.Expires = choose(w, 0, w.now+oneDay)
	signIn := ledger.SignIn{Person: choose(w, "ann", name), SecretHash: w.secret()}
	id := latest(w, w.l.OrderCount())
	if waiting := w.l.WaitingOrders(w.now); len(waiting) > 0 {
		id = choose(w, waiting[len(waiting)-1], choose(w, waiting...))
	}
	approve := &ledger.Approve{Order: id}
	if r, ok := w.l.Order(id); ok {
		approve.Hash = ledger.CommandHash(r.Command)
	}
	policy := ledger.ApprovalPolicy{Operators: choose[uint8](w, 1, 1, 2), Above: 45 * usd, Signed: w.IntN(4) == 0}
	return commands{grant, &ledger.RotateAccess{Name: name, Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(w.unique()))}},
		&ledger.RevokeAccess{Name: name}, approve, approve, approve, &ledger.RefuseOrder{Order: id, Operator: "ann", Why: "w"},
		choose[ledger.Command](w, &ledger.SetApprovals{ApprovalPolicy: policy}, &ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: choose[uint32](w, 0, 20_000), KeepSuppliers: w.IntN(2) == 0}}),
		&ledger.CreateSignInLink{SignIn: signIn}, &ledger.StartWebSession{SignIn: signIn, Browser: "b", CodeHash: choose(w, [32]byte{}, w.secret())},
		&ledger.EndWebSessions{Person: signIn.Person, Session: w.Uint64N(3)}}
}

func (w *twins) customers() commands {
	name, lines := w.party(), []ledger.InvoiceLine{{Text: "usage", Amount: usd}}
	month := ledger.Month(w.IntN(3))
	head := ledger.InvoiceHead{Customer: name, Month: month, Seller: []string{"s"}, Buyer: []string{"b"}, Tax: ledger.TaxRule{Name: "VAT", RatePPM: 200_000}}
	return commands{&ledger.IssueInvoice{InvoiceHead: head, Charges: lines, Refunds: choose(w, nil, lines)},
		&ledger.IssueInvoice{InvoiceHead: head, Charges: lines, Credits: []ledger.Credit{{Month: ledger.Month(w.IntN(int(month) + 1)), Lines: lines}}},
		&ledger.CancelInvoice{Customer: name, Month: month, Why: "w"},
		w.seldom(3, &ledger.SuspendCustomer{Customer: name, Why: "w"}, &ledger.ResumeCustomer{Customer: name}),
		&ledger.CloseCustomer{Customer: w.visitor(), Why: "w", USDTo: "bank", JouleTo: "chain"},
		&ledger.SetCreditLine{Customer: name, Limit: choose[ledger.NUSD](w, 0, usd), Why: "w"}}
}

func (w *twins) notices() commands {
	id, causes := latest(w, w.l.ReceiverCount()), []ledger.Cause{ledger.Cause(1 + w.IntN(5))}
	receiver, _ := w.l.Receiver(id)
	return commands{&ledger.AddReceiver{Party: ledger.PartyCustomer, Name: w.party(), Channel: ledger.ChannelMail, Address: w.visitor() + "@example.com"},
		&ledger.RemoveReceiver{Receiver: id}, &ledger.CountTestMessage{Receiver: id}, &ledger.QueueMessage{Receiver: id, Causes: causes, Code: "low", Text: "t"},
		&ledger.AckMessage{Receiver: id, Number: receiver.LastMessage}, &ledger.ForgetCauses{Receiver: id, Causes: causes}}
}
