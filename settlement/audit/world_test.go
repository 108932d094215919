package audit

import (
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

const minute = 60_000

// equivocate queues another content under the lease's last sequence.
func (w *world) equivocate(host string, lease ledger.LeaseID) *world {
	h, _ := w.l.Host(host)
	r := *w.tasks[lease]
	r.GPUBusyMs++
	r.Hash = wire.HashRecord(wire.AppendRecord(nil, &r))
	b := &ledger.UsageBatch{Host: h.ID, Boot: [16]byte{7}, Records: []ledger.Record{r}}
	sign(b, host)
	return w.do(b)
}

// fine queues a fine by the ledger's own evidence.
func (w *world) fine(lease ledger.LeaseID, reason ledger.FineReason) *world {
	c := &ledger.IssueFine{FineCase: ledger.FineCase{Lease: lease, Reason: reason, Evidence: []ledger.Evidence{{Entry: 1}}}}
	if o, ok := w.l.Offence(lease, reason); ok {
		c.Evidence[0] = o.Evidence
	}
	return w.do(c)
}

// must fails where a command of the last block was refused.
func (w *world) must(ms int) *world {
	for i, r := range w.commit(ms) {
		if r.Code != ledger.CodeOK {
			panic(fmt.Sprintf("command %d: %v %s", i, r.Code, r.Msg))
		}
	}
	return w
}

// fullScript goes on from script, with every kind of entry that there is and
// every reason for a transfer.
func fullScript() *world { return claimsScript().retakenFines().voidLastFine() }

// claimsScript is the part of fullScript before RevisionUndo.
func claimsScript() *world {
	w := script()
	w.do(&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.Mint{Amount: 500 * usd, Ref: "m3"},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 50 * usd, Ref: "d3"}).must(10)

	// Two withdrawals, one that fails.
	w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, To: "iban"},
		&ledger.RequestWithdrawal{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 200 * usd, To: "addr"}).must(10)
	w.do(&ledger.FailWithdrawal{Withdrawal: 1, Why: "closed"}, &ledger.ConfirmWithdrawal{Withdrawal: 2, Ref: "tx"}).must(10)

	// Stakes.
	w.do(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: usd, FactorPPM: 300_000, UnbondMs: 90 * minute}},
		&ledger.Bond{Supplier: "west", Amount: 20 * usd, From: ledger.BondDeposit, Ref: "b1"},
		&ledger.Bond{Supplier: "home", Amount: 20 * usd, From: ledger.BondDeposit, Ref: "b2"},
		&ledger.Bond{Supplier: "west", Amount: 1000, From: ledger.BondEarnings},
		openLease("h1", "acme", "b1"), openLease("h2", "jou", "b2"), openLease("h1", "acme", "b3"),
		&ledger.Unbond{Supplier: "west", Amount: 15 * usd}, &ledger.Unbond{Supplier: "west", Amount: 3 * usd}).must(10)

	// A slot whose holder has ended goes to the other member, and it is said why.
	w.do(&ledger.ActivateSlot{Slot: 1, After: 2, Lease: w.l.MemberLease(1), Why: ledger.MoveTaskEnded}).must(10)
	// It is needed no more, and then again.
	slot, _ := w.l.Slot(1)
	w.do(&ledger.SetMemo{Lease: slot.Holder, Epoch: slot.Epoch, Text: "copies a b"}).must(10)
	w.do(&ledger.SizePool{Pool: slot.Pool}, &ledger.FreeSlot{Slot: 1, Epoch: slot.Epoch}).must(10)
	w.do(&ledger.GrantOvertime{Lease: slot.Holder, Ms: 1000}, &ledger.GrantOvertime{Lease: slot.Holder, Ms: 2000}).must(10)
	w.do(&ledger.SizePool{Pool: slot.Pool, Slots: 1}, &ledger.ActivateSlot{Slot: 1, After: slot.Epoch, Lease: slot.Holder, Why: ledger.MoveNeeded}).must(10)
	// It moves for the spread, and a job has a pool before its first task.
	slot, _ = w.l.Slot(1)
	w.do(&ledger.ActivateSlot{Slot: 1, After: slot.Epoch, Lease: slot.Holder, Why: ledger.MoveSpread}, &ledger.OpenPool{Namespace: "acme", Job: "sleeps", Group: "web"}).must(10)

	// The guard of the rate: doubtful, overridden, stale, good again.
	w.do(&ledger.SetRateGuard{RateGuard: ledger.RateGuard{MaxAgeMs: 2 * minute, DeviationPPM: 15_000, WindowMs: 20_000}},
		&ledger.ProposeRate{NUSDPerJoule: 50_100_000}).must(30_000)
	w.use("h1", false, 1000, 1000, 4, 6).use("h2", false, 1000, 1000, 5).must(1000)
	w.do(&ledger.ProposeRate{NUSDPerJoule: 70_000_000}).must(1000)
	w.use("h1", false, 1000, 1000, 4).use("h2", false, 1000, 1000, 5).must(1000)
	w.do(&ledger.OverrideRate{Rate: w.l.RateCount(), ForMs: 5000, Operator: "ann", Why: "true"}).must(10)
	w.do(&ledger.Tick{}).must(6000)
	w.use("h1", false, 1000, 1000, 4).use("h2", true, 1000, 1000, 5).must(1000)
	w.do(&ledger.ProposeRate{NUSDPerJoule: 50_200_000}).must(1000)
	w.do(&ledger.ProposeRate{NUSDPerJoule: 50_200_000}).must(21_000)
	w.do(&ledger.Tick{}).must(2*minute + 1)
	w.use("h1", false, 1000, 1000, 4).must(1000)
	w.do(&ledger.SetRate{NUSDPerJoule: 51_000_000}).must(1000)

	// Fines: own evidence, appealed, voided, proposed, final.
	rules := []ledger.FineRule{{Reason: ledger.FineEquivocation, SharePPM: 900_000, RepeatPPM: 2_000_000, RemedyMs: 5 * minute},
		{Reason: ledger.FineHostLost, SharePPM: 100_000, Grace: 1, RepeatPPM: 1_000_000, RemedyMs: minute},
		{Reason: ledger.FineBreach, SharePPM: 400_000, RepeatPPM: 1_500_000}}
	w.do(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 10 * minute, RepeatMs: 60 * minute, DayCapPPM: 1_000_000, Rules: rules}}).must(10)
	w.equivocate("h1", 4).equivocate("h1", 6).must(10)
	w.fine(4, ledger.FineEquivocation).must(10)
	w.do(&ledger.AppealFine{Fine: 1, Supplier: "west", Why: "not us"}).must(10)
	w.do(&ledger.VoidFine{Fine: 1, Operator: "ann", Why: "right"}).must(10)
	w.fine(6, ledger.FineEquivocation).must(10)
	w.do(&ledger.CloseLease{Lease: 4, Reason: ledger.CloseHostLost}).must(10)
	w.fine(4, ledger.FineHostLost).must(10)
	o, _ := w.l.Offence(6, ledger.FineEquivocation)
	w.do(&ledger.ProposeFine{FineCase: ledger.FineCase{Supplier: "home", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: o.Evidence.Entry - 2}}},
		Operator: "ann", Why: "mined"},
		&ledger.ProposeFine{FineCase: ledger.FineCase{Supplier: "home", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: o.Evidence.Entry - 3}}},
			Operator: "ann", Why: "mined"}).must(10)
	w.do(&ledger.ApproveFine{Fine: 4, Operator: "bob"}).must(10)
	w.do(&ledger.Tick{}).must(11 * minute)

	// What is left of the unbondings, and a correction in both currencies.
	w.do(&ledger.Tick{}).must(90 * minute)
	le, _ := w.l.Lease(1)
	w.do(&ledger.Correct{Lease: 1, Entry: w.charge(1), Operator: "ann", Why: "clock", Legs: []ledger.CorrectionLeg{
		{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: ledger.USD, Amount: int64(le.ChargedNUSD)},
		{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 5}}}).must(10)
	return w.booked().revised().extras().gpuModels().customers().payouts().cashier().receivers().recovered().market().samples().orders().webSessions().invoices().invitations().revisedTwice().boundedRemedy().forgetting(0).do(&ledger.SecondRevision{WithoutHolds: true}).must(10).heldEarnings().checkedResults().located().dollarPayouts().revisedClaims()
}

// invitations goes on with a machine that joins, and the end of its invitation.
func (w *world) invitations() *world {
	key := hostKey("joined")
	join := &ledger.JoinHost{SecretHash: [32]byte{1}, Name: "joined", PublicKey: [32]byte(key.Public().(ed25519.PublicKey))}
	join.Signature = [64]byte(ed25519.Sign(key, join.SigningBytes()))
	return w.do(&ledger.CreateInvitation{Supplier: "home", Class: ledger.ClassCrowd, SecretHash: join.SecretHash, Uses: 2, ForMs: minute},
		join, &ledger.RevokeInvitation{Invitation: 1}).must(10)
}

// booked goes on with what is booked once, a retired host, a recovery and forgotten refusals.
func (w *world) booked() *world {
	w.do(&ledger.BuyStake{Supplier: "west", Paid: usd, Ref: "in1"},
		&ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, Ref: "out1"}},
		&ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 9 * usd, Ref: "in2"}}).must(10)
	deposit := w.l.EntryCount()
	w.do(&ledger.CorrectDeposit{Entry: deposit, Customer: "acme", Currency: ledger.USD, Deposited: 9 * usd, To: "jou", Amount: 8 * usd, Operator: "ann", Why: "name"}).must(10)

	// The host's retirement leaves it the lease that it has.
	c := openLease("h1", "acme", "n1")
	c.Resources.GPUs, c.Devices = 1, []string{"GPU-a"}
	lease := ledger.LeaseID(w.do(c).must(10).last[0].ID)
	w.do(&ledger.RetireHost{Host: "h1"}, &ledger.NoteRecovery{Server: "s1", Block: uint64(len(w.blocks)), At: w.now}).must(10)
	w.use("h1", false, 900, 700, lease).must(1000)
	w.compact = true
	w.use("h1", false, 900, 700, lease).equivocate("h1", lease).must(1000)
	refund := &ledger.Correct{Lease: lease, Entry: w.charge(lease), Operator: "ann", Why: "slow", Legs: []ledger.CorrectionLeg{
		{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: ledger.USD, Amount: 1}}}
	w.do(&ledger.BookOnce{Command: refund}).must(10)

	// Refusals are forgotten twice, and there are some of each age.
	for range 2 {
		w.do(openLease("h1", "acme", "n2"), &ledger.ForgetRefusals{}).commit(ledger.RefusalKeptMs)
		w.do(openLease("h1", "acme", "n2")).commit(10)
	}
	return w
}

// revised goes on under the revised rules: a batch of payouts, shared holds, a debt.
func (w *world) revised() *world {
	w.do(&ledger.ReviseRules{}, &ledger.CreateCustomer{Name: "late", Namespace: "late", PayIn: ledger.USD},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{UnbondMs: 90 * minute}},
		&ledger.SetPolicy{SliceMs: minute}, &ledger.SetOffer{Host: "h2", Prices: ledger.Prices{Base: 60 * usd / 100}},
		&ledger.Deposit{Customer: "late", Currency: ledger.USD, Amount: 3*usd + usd/100, Ref: "card"}).must(10)
	deposit, last := w.l.EntryCount(), w.l.WithdrawalCount()
	request := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "late", Currency: ledger.USD, Amount: usd, To: "iban"}
	w.do(request, request, &ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{last + 1, last + 2}, Ref: "batch"},
		&ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartyCustomer, Name: "late", Currency: ledger.USD, Amount: usd, Ref: "out2"}},
		openLease("h2", "late", "s1"), openLease("h2", "late", "s2")).must(10)
	lease := w.l.LeaseCount()
	w.use("h2", false, 900, 700, lease-1, lease).must(1000)
	w.do(&ledger.CorrectDeposit{Entry: deposit, Customer: "late", Currency: ledger.USD, Deposited: 3*usd + usd/100, Amount: 3 * usd, Operator: "ann", Why: "charged back"}).must(10)
	w.use("h2", true, 900, 700, lease).must(1000)
	return w.do(&ledger.WriteOff{Customer: "late", Amount: usd, Operator: "ann", Why: "gone"}).must(10)
}

// charge is the sequence of the first charge of a lease.
func (w *world) charge(lease ledger.LeaseID) uint64 {
	for _, b := range w.blocks {
		for _, e := range b.Entries {
			if e.Kind == ledger.EntryTransfer && e.Transfer.Reason == ledger.ReasonCharge && e.Transfer.Lease == lease {
				return e.Seq
			}
		}
	}
	return 0
}

// correctDeposit queues a correction of the last deposit that there was, if any.
func (w *world) correctDeposit(to, operator string, amount int64) {
	for _, b := range slices.Backward(w.blocks) {
		for i := range b.Entries {
			if t := &b.Entries[i].Transfer; b.Entries[i].Kind == ledger.EntryTransfer && t.IsDeposit() {
				if a, _ := w.l.Account(t.Credit); a.Name != "external" {
					w.do(&ledger.CorrectDeposit{Entry: b.Entries[i].Seq, Customer: strings.TrimPrefix(a.Name, "customer/"), Currency: t.Currency,
						Deposited: t.Amount, To: to, Amount: amount % (t.Amount + 1), Operator: operator, Why: "w"})
					return
				}
			}
		}
	}
}

// office queues some command about rates, withdrawals, corrections, stakes or fines.
func (w *world) office(rt *rapid.T, lease ledger.LeaseID, amount int64) {
	party := rapid.SampledFrom([]string{"west", "home"}).Draw(rt, "supplier")
	fine := ledger.FineID(rapid.Uint32Range(1, max(1, uint32(w.l.FineCount()))).Draw(rt, "fine"))
	withdrawal := ledger.WithdrawalID(rapid.Uint32Range(1, max(1, uint32(w.l.WithdrawalCount()))).Draw(rt, "withdrawal"))
	operator := rapid.SampledFrom([]string{"ann", "bob"}).Draw(rt, "operator")
	reason := rapid.SampledFrom([]ledger.FineReason{ledger.FineEquivocation, ledger.FineHostLost, ledger.FineBreach}).Draw(rt, "fine reason")
	switch rapid.IntRange(0, 20).Draw(rt, "office") {
	case 0, 1:
		w.do(&ledger.ProposeRate{NUSDPerJoule: ledger.NUSD(rapid.Int64Range(50_000_000, 52_000_000).Draw(rt, "rate"))})
	case 2:
		w.do(&ledger.OverrideRate{Rate: w.l.RateCount(), ForMs: uint64(rapid.IntRange(1, 5000).Draw(rt, "for")), Operator: operator, Why: "w"})
	case 3:
		w.do(&ledger.SetRateGuard{RateGuard: ledger.RateGuard{MaxAgeMs: uint64(rapid.IntRange(0, 9000).Draw(rt, "age")),
			DeviationPPM: rapid.Uint32Range(0, 30_000).Draw(rt, "ppm"), WindowMs: uint64(rapid.IntRange(1, 20_000).Draw(rt, "window"))}})
	case 4:
		w.do(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: party, Currency: ledger.JOULE, Amount: max(1, amount/100), To: "a"})
	case 5:
		w.do(&ledger.ConfirmWithdrawal{Withdrawal: withdrawal, Ref: "r"})
	case 6:
		w.do(&ledger.FailWithdrawal{Withdrawal: withdrawal, Why: "w"})
	case 7, 8:
		le, _ := w.l.Lease(lease)
		if w.charge(lease) == 0 {
			return
		}
		parties := rapid.SampledFrom([]ledger.Party{ledger.PartyCustomer, ledger.PartySupplier, ledger.PartyTreasury})
		w.do(&ledger.Correct{Lease: lease, Entry: w.charge(lease), Operator: operator, Why: "w", Legs: []ledger.CorrectionLeg{
			{From: parties.Draw(rt, "from"), To: parties.Draw(rt, "to"), Currency: le.PayIn, Amount: max(1, amount/10_000)}}})
	case 9:
		w.do(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: ledger.NJ(amount / 4), FactorPPM: rapid.Uint32Range(0, 9999).Draw(rt, "factor"),
			UnbondMs: uint64(rapid.IntRange(minute, 2*minute).Draw(rt, "unbond"))}})
	case 10:
		w.do(&ledger.Bond{Supplier: party, Amount: ledger.NJ(amount), From: ledger.BondDeposit, Ref: "r"})
	case 11:
		w.do(&ledger.Bond{Supplier: party, Amount: ledger.NJ(max(1, amount/1000)), From: ledger.BondEarnings})
	case 12:
		w.do(&ledger.Unbond{Supplier: party, Amount: ledger.NJ(max(1, amount/3))})
	case 13:
		if le, ok := w.l.Lease(lease); ok && w.tasks[lease] != nil {
			h, _ := w.l.HostByID(le.Host)
			w.equivocate(h.Name, lease)
		}
	case 14:
		w.fine(lease, reason)
	case 15:
		w.do(&ledger.ProposeFine{FineCase: ledger.FineCase{Supplier: party, Reason: reason,
			Evidence: []ledger.Evidence{{Entry: rapid.Uint64Range(1, w.l.EntryCount()).Draw(rt, "entry")}}}, Operator: operator, Why: "w"})
	case 16:
		w.do(&ledger.ApproveFine{Fine: fine, Operator: operator}, &ledger.AppealFine{Fine: fine, Supplier: party, Why: "w"})
	case 17:
		w.do(&ledger.VoidFine{Fine: fine, Operator: operator, Why: "w"})
	case 19:
		w.do(&ledger.WriteOff{Customer: "acme", Amount: ledger.NUSD(amount / 10), Operator: operator, Why: "w"})
	case 20:
		w.do(&ledger.ConfirmBatch{Withdrawals: []ledger.WithdrawalID{withdrawal, withdrawal + 1}, Ref: "r"})
	case 18:
		w.correctDeposit(rapid.SampledFrom([]string{"", "acme", "jou"}).Draw(rt, "to"), operator, amount)
	}
	if rapid.IntRange(0, 3).Draw(rt, "tick") == 0 {
		w.do(&ledger.Tick{}, &ledger.ForgetRefusals{})
	}
}

// One flipped bit anywhere in a whole journal is found, also where nothing says
// how much of it had got to the disk: its server runs or was killed, or the
// auditor was given the blocks alone.
func TestRandomFlippedBits(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, marked := range []bool{true, false} {
		t.Run(fmt.Sprint("marked ", marked), func(t *testing.T) {
			t.Parallel()
			dir := write(t, fullScript().blocks)
			if !marked {
				if err := os.Remove(filepath.Join(dir, "synced")); err != nil {
					t.Fatal(err)
				}
			}
			path, content := segment(t, dir)
			r := rand.New(rand.NewPCG(testseed.Get(t), 0))
			for range 300 {
				changed := slices.Clone(content)
				bit := r.IntN(len(content) * 8)
				changed[bit/8] ^= 1 << (bit % 8)
				if err := os.WriteFile(path, changed, 0o600); err != nil {
					t.Fatal(err)
				}
				if rep, err := Run(t.Context(), dir); err == nil && rep.OK() {
					t.Fatalf("bit %d flipped: got no finding", bit)
				}
			}
		})
	}
}
