package ledger_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/longtest"
)

// Two ledgers get the same random commands of every kind, over years of ledger time and through
// every revision of the rules. One runs through, and the other is restored from its snapshot at
// random points. They must make the same blocks and snapshots, and give every reader the same
// answers. Their invariants hold, and their balances are the sums of their transfers.
func TestModelOfEveryCommand(t *testing.T) {
	t.Parallel()
	first, runs := testseed.Get(t), longtest.Size(100, 1000)
	if testing.Short() {
		runs = 25
	}
	// A seed that is slow to reach a rare case gets more runs.
	const runsMax = 2000
	seen := coverage{}
	for n := 0; n < runs || len(seen.missing()) > 0; n++ {
		if n == runsMax {
			t.Fatalf("in %d runs, these never occurred: %q", n, seen.missing())
		}
		seed := first + uint64(n)
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { newTwins(t, seed, seen).run() }) {
			t.Fatalf("JOULE_TEST_SEED=%d begins with the run that failed", seed)
		}
	}
}

// coverage counts what the runs have reached.
type coverage map[string]int

func accepted(kind ledger.CommandKind) string {
	return fmt.Sprintf("an accepted %T of kind %d", ledger.NewCommand(kind), kind)
}

func heldFor(reason ledger.HoldReason) string { return fmt.Sprint("earnings held for ", reason) }

func restoredAt(revision int) string { return fmt.Sprint("a restore at revision ", revision) }

const (
	amendedApart   = "the amendment on a ledger with a fine's earlier ends and on one without"
	correctedLater = "a correction of a recalled lease"
	forgotRates    = "forgotten rates"
	approvedOrder  = "an order that waited and was carried out"
	soldEarnings   = "a payout in USD to a supplier"
	returnedSale   = "a failed payout in USD to a supplier"
	heldDollars    = "a claim that is held"
	cappedStandby  = "usage on standby with a cap for that"
	pastDeadline   = "usage after a lease's deadline"
)

func (c coverage) missing() []string {
	want := []string{amendedApart, correctedLater, forgotRates, approvedOrder, soldEarnings, returnedSale, heldDollars, cappedStandby, pastDeadline}
	for _, cmd := range ledgertest.Commands() {
		want = append(want, accepted(cmd.Kind()))
	}
	for reason := ledger.HoldCardPayment; reason <= ledger.HoldWrittenOff; reason++ {
		want = append(want, heldFor(reason))
	}
	for revision := range len(revisions) + 1 {
		want = append(want, restoredAt(revision))
	}
	return slices.DeleteFunc(want, func(what string) bool { return c[what] > 0 })
}

// twins are the two ledgers of one run.
type twins struct {
	*rand.Rand
	t    *testing.T
	seen coverage

	l, restored *ledger.Ledger
	now         ledger.Time
	log         []*wire.CommandBatch
	balances    map[ledger.AccountID]int64 // by the transfers
	deposits    []ledger.Entry
	dollars     map[ledger.SupplierID]int64 // what its leases have brought the treasury, less what it has sold
	sold        map[ledger.AccountID]int64  // what sales have taken from an account since RevisionClaims
	paidOut     map[ledger.AccountID]bool   // a withdrawal or a correction has taken from it
	serial      int

	revision  int
	unrevised uint64 // the entries before the first revision
	moved     bool   // some fine's end has changed
	apart     bool   // the restored ledger has been restored since
}

func newTwins(t *testing.T, seed uint64, seen coverage) *twins {
	return &twins{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, seen: seen, l: ledger.New(), restored: ledger.New(),
		now: 1_000_000, balances: map[ledger.AccountID]int64{}, dollars: map[ledger.SupplierID]int64{},
		sold: map[ledger.AccountID]int64{}, paidOut: map[ledger.AccountID]bool{}}
}

func (w *twins) run() {
	const steps = 500
	// Half of the runs have the current rules throughout, as a new cluster does.
	var revisedAt []int
	for range revisions {
		revisedAt = append(revisedAt, w.IntN(steps/2))
	}
	slices.Sort(revisedAt)
	if w.IntN(2) == 0 {
		revisedAt = append(slices.Repeat([]int{-1}, len(revisions)-1), 0)
	}
	// Some rules only meet within seconds, and others only after weeks.
	pauses := choose(w, []ledger.Time{0, 0, 1, 1000, 30_000}, []ledger.Time{0, 0, 0, 1, 1000, 1000, 30_000, 30_000, 3_600_000, oneDay, 4 * oneDay})
	w.furnish()
	topics := w.topics()
	for step := range steps {
		for n, at := range revisedAt {
			if at == step {
				w.revise(n)
			}
		}
		w.now += choose(w, pauses...)
		if w.IntN(150) == 0 { // an outage
			w.now += choose[ledger.Time](w, 8*oneDay, 40*oneDay)
		}
		w.apply(w.envelope(choose(w, choose(w, topics...)()...)))
	}
	w.compare()
	if !bytes.Equal(snapshotBytes(w.t, w.replayed()), snapshotBytes(w.t, w.l)) {
		w.t.Fatal("a replay gives another state")
	}
	if _, ok := w.l.EntryOfRate(1); ok {
		w.seen[forgotRates]++
	}
}

func (w *twins) revise(n int) {
	w.apply(ledger.Envelope{Command: revisions[n]})
	w.revision = n + 1
	if w.l.Revision() >= ledger.RevisionDollars && w.IntN(4) > 0 {
		w.apply(w.envelope(&ledger.SetDollarPayouts{On: true}))
	}
	if w.l.Amended() && w.apart {
		w.seen[amendedApart]++
	}
}

func (w *twins) replayed() *ledger.Ledger {
	l := ledger.New()
	for _, batch := range w.log {
		applyBlock(l, ledger.Digest{}, 1, batch)
	}
	return l
}

// envelope gives a command a key, and often a person who has signed it. Now and then it repeats an
// earlier command, or uses that command's key.
func (w *twins) envelope(cmd ledger.Command) ledger.Envelope {
	if !ledgertest.Keyed(cmd) {
		return ledger.Envelope{Command: cmd}
	}
	key, earlier := w.unique(), choose(w, w.log...).Envelopes[0]
	switch w.IntN(40) {
	case 0:
		return earlier
	case 1:
		key = earlier.Key
	}
	by, controls := "ann", w.l.Controls()
	switch cmd.(type) {
	case *ledger.Approve, *ledger.ApproveFine:
		by = "bob"
	case *ledger.OpenLease, *ledger.RecallLease: // only servers give these
		return ledger.Envelope{Key: key, Command: cmd}
	}
	needsName := controls.Approvals.Signed || controls.Approvals.Quorum() > 1
	if !needsName && w.IntN(3) > 0 {
		return ledger.Envelope{Key: key, Command: cmd}
	}
	if controls.Approvals.Signed {
		return ledger.Envelope{Key: key, Command: ledgertest.Signed(controls.Cluster, w.now, key, by, cmd)}
	}
	return ledger.Envelope{Key: key, Command: &ledger.Order{By: by, Role: ledger.RoleOperator, Command: cmd}}
}

// apply gives one block to both ledgers.
func (w *twins) apply(envelopes ...ledger.Envelope) {
	if len(w.log) > 0 && w.IntN(10) == 0 {
		w.restored = throughSnapshot(w.t, w.restored)
		w.apart = w.moved
		w.seen[restoredAt(w.revision)]++
		if w.IntN(8) == 0 {
			w.compare()
		}
	}
	cmd := envelopes[0].Command
	if cmd.Kind() == ledger.KindTick && w.apart && !w.l.Amended() {
		// This is the case that the amendment is for: see TestF5_OldJournalsKeepTheirOrder.
		w.restored, w.apart = w.replayed(), false
	}
	payable := w.payable()
	batch := &wire.CommandBatch{Time: w.now, Envelopes: envelopes}
	block, again := blockOf(w.t, w.l, batch), blockOf(w.t, w.restored, batch)
	w.log = append(w.log, batch)
	if block.Digest != again.Digest {
		w.t.Fatalf("command %d, %T %+v: the digests differ\nran through: %+v %+v\nrestored:    %+v %+v",
			len(w.log), ledger.Unwrap(cmd), ledger.Unwrap(cmd), block.Results, block.Entries, again.Results, again.Entries)
	}
	if err := w.l.Verify(); err != nil {
		w.t.Fatalf("command %d, %T %+v: %v", len(w.log), ledger.Unwrap(cmd), ledger.Unwrap(cmd), err)
	}
	w.follow(block.Entries)
	if !w.l.Revised() {
		w.unrevised = w.l.EntryCount()
	}
	if block.Results[0].Code == ledger.CodeOK {
		w.count(cmd, block)
	}
	w.countPayouts(block.Entries)
	w.checkHolds(block.Entries)
	w.checkWriteOff(cmd, payable)
	w.checkDuePayouts()
	w.checkDollars(block.Entries)
	w.checkLeaseLimits(block.Entries)
}

// blockOf applies a batch as a server does: from its bytes.
func blockOf(t *testing.T, l *ledger.Ledger, batch *wire.CommandBatch) *wire.Block {
	var read wire.CommandBatch
	if err := wire.DecodeCommandBatch(wire.AppendCommandBatch(nil, batch), &read); err != nil {
		t.Fatal(err)
	}
	block := &wire.Block{Seq: 1, Time: read.Time, Envelopes: read.Envelopes}
	for i := range read.Envelopes {
		block.Results = append(block.Results, l.Apply(read.Time, &read.Envelopes[i]))
	}
	block.Entries = l.TakeEntries()
	wire.AppendBlock(nil, ledger.Digest{}, block)
	return block
}

// follow checks the balances against the entries, and notes what later commands and checks refer to.
func (w *twins) follow(entries []ledger.Entry) {
	for _, e := range entries {
		switch fact := e.Fact.(type) {
		case *ledger.FineChanged:
			w.moved = w.moved || fact.State == ledger.FineAppealed || fact.State == ledger.FineVoided
		case *ledger.FineProposed:
			fine, _ := w.l.Fine(fact.ID)
			w.moved = w.moved || fine.IsReport()
		case *ledger.FineIssued:
			w.moved = w.moved || fact.Approved != ""
		}
		if e.Kind != ledger.EntryTransfer {
			continue
		}
		w.balances[e.Transfer.Debit] -= e.Transfer.Amount
		w.balances[e.Transfer.Credit] += e.Transfer.Amount
		if e.Transfer.IsDeposit() {
			w.deposits = append(w.deposits, e)
		}
	}
	for id := range w.l.AccountCount() {
		if a, _ := w.l.Account(id + 1); a.Balance != w.balances[id+1] {
			w.t.Fatalf("command %d: account %s has %d, and its transfers sum to %d", len(w.log), a.Name, a.Balance, w.balances[id+1])
		}
	}
}

func (w *twins) count(cmd ledger.Command, block *wire.Block) {
	w.seen[accepted(cmd.Kind())]++
	if o, ok := cmd.(*ledger.Order); ok {
		w.seen[accepted(o.Command.Kind())]++
	}
	switch c := ledger.Unwrap(cmd).(type) {
	case *ledger.Correct:
		if w.l.Forgotten(c.Lease) && len(block.Entries) > 0 {
			w.seen[correctedLater]++
		}
	case *ledger.Approve:
		if r, _ := w.l.Order(c.Order); r.State == ledger.OrderDone {
			w.seen[approvedOrder]++
		}
	}
}

// compare compares the ledgers' snapshots, and what their methods return.
func (w *twins) compare() {
	capture := w.l.Capture()
	defer w.l.Release(capture)
	if !bytes.Equal(stateBytes(w.t, capture.State()), snapshotBytes(w.t, w.restored)) {
		w.t.Fatalf("after command %d, the snapshots differ", len(w.log))
	}
	for _, name := range slices.Sorted(maps.Keys(readers)) {
		if name == "NextDue" && !w.l.Amended() {
			continue // it may name an earlier end of a fine
		}
		method := readers[name]
		for range min(1+10*(method.Type.NumIn()-1), 20) {
			args := w.arguments(method.Type)
			if name == "NextPace" { // it goes on only from a lease that it has returned
				args[1].SetUint(uint64(choose(w, 0, w.oldestOpen())))
			}
			got, want := w.answer(method, w.restored, args), w.answer(method, w.l, args)
			if !reflect.DeepEqual(got, want) && fmt.Sprint(got) != fmt.Sprint(want) { // an empty list may be nil
				for _, arg := range args {
					name += fmt.Sprintf(" %v", arg)
				}
				w.t.Fatalf("after command %d, %s differs\nran through: %+v\nrestored:    %+v", len(w.log), name, want, got)
			}
		}
	}
}

// readers are the ledger's methods that change nothing, and take only numbers and texts.
var readers = func() map[string]reflect.Method {
	methods := map[string]reflect.Method{}
	for method := range reflect.TypeFor[*ledger.Ledger]().Methods() {
		simple := true
		for i := 1; i < method.Type.NumIn(); i++ {
			arg := reflect.Zero(method.Type.In(i))
			simple = simple && (arg.CanInt() || arg.CanUint() || arg.Kind() == reflect.String)
		}
		if simple && !slices.Contains([]string{"Capture", "Fork", "State", "TakeEntries"}, method.Name) {
			methods[method.Name] = method
		}
	}
	return methods
}()

func (w *twins) arguments(method reflect.Type) (args []reflect.Value) {
	for i := 1; i < method.NumIn(); i++ {
		arg := reflect.New(method.In(i)).Elem()
		switch {
		case arg.Type() == reflect.TypeFor[ledger.Time]():
			arg.SetInt(int64(w.now))
		case arg.Type() == reflect.TypeFor[ledger.LeaseID]():
			arg.SetUint(uint64(choose(w, w.lease(), ledger.LeaseID(w.IntN(40)))))
		case arg.CanInt():
			arg.SetInt(w.Int64N(20))
		case arg.CanUint():
			arg.SetUint(1 + w.Uint64N(choose[uint64](w, 2, 5, 30)))
		default:
			arg.SetString(choose(w, "a", "b", "ann", "j", "pool", "g", "", "customer/a", choose(w, w.log...).Envelopes[0].Key))
		}
		args = append(args, arg)
	}
	return args
}

// answer calls a method. Some panic on a number that the ledger doesn't have, which counts as their answer.
func (w *twins) answer(method reflect.Method, l *ledger.Ledger, args []reflect.Value) (values []any) {
	defer func() {
		if recover() != nil {
			values = []any{"panic"}
		}
	}()
	for _, out := range method.Func.Call(append([]reflect.Value{reflect.ValueOf(l)}, args...)) {
		if out.Kind() != reflect.Func {
			values = append(values, out.Interface())
			continue
		}
		for v := range out.Seq() {
			value := v.Interface()
			if p, ok := value.(ledger.Payout); ok && p.Entry <= w.unrevised {
				value = p.Entry // the readers look its account up in the journal
			}
			values = append(values, value)
		}
	}
	return values
}
