package wire_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/wire"
)

// forms collects what is pinned.
type forms struct{ text strings.Builder }

// longestRow is how much of a frame is tried: its first row, or some of them.
const longestRow = 450

// failures says where decoding b fails when it is cut, or when a byte of it is
// one of bends: the fields and their offsets, and a sum of all errors' texts.
func (f *forms) failures(b []byte, bends []byte, decode func([]byte) error) {
	var fields []string
	sum := sha256.New()
	note := func(b []byte) {
		err := decode(b)
		var e *wire.DecodeError
		if !errors.As(err, &e) {
			return
		}
		if at := fmt.Sprintf("%s@%d", e.Field, e.Offset); !slices.Contains(fields, at) {
			fields = append(fields, at)
		}
		sum.Write(fmt.Appendln(nil, err, errors.Is(err, wire.ErrUnknownVersion)))
	}
	for i := range min(len(b), longestRow) {
		note(b[:i])
		for _, v := range bends {
			bent := bytes.Clone(b)
			bent[i] = v
			note(bent)
		}
	}
	fmt.Fprintf(&f.text, "  fails %x %s\n", sum.Sum(nil)[:8], strings.Join(fields, " "))
}

// inputOf is what a command's key remembers of it.
func inputOf(cmd ledger.Command) (input ledger.InputHash) {
	l := ledger.New()
	l.Apply(1, &ledger.Envelope{Key: "k", Command: cmd})
	for k := range l.State().Keys.Rows {
		if string(k.Key) == "k" {
			input = k.Input
		}
	}
	return input
}

func (f *forms) command(what string, cmd ledger.Command) {
	b := wire.AppendCommand(nil, cmd)
	fmt.Fprintf(&f.text, "command %d %s\n  bytes %x\n  input %x\n", cmd.Kind(), what, b, inputOf(cmd))
	f.failures(wire.AppendCommandBatch(nil, &wire.CommandBatch{Envelopes: []ledger.Envelope{{Key: "k", Command: cmd}}}), []byte{0, 0xff},
		func(b []byte) error { return wire.DecodeCommandBatch(b, new(wire.CommandBatch)) })
}

func (f *forms) entry(what string, e *ledger.Entry) {
	b := wire.AppendEntry(nil, e)
	fmt.Fprintf(&f.text, "entry %d %s\n  bytes %x\n", e.Kind, what, b)
	f.failures(b, []byte{0, 0xff}, func(b []byte) error { _, err := wire.DecodeEntry(b); return err })
}

// snapshot pins where reading fails when a frame is cut or bent.
func (f *forms) snapshot(what string, b []byte) {
	fmt.Fprintf(&f.text, "snapshot %s\n", what)
	frames := framesOf(b)
	for i, frame := range frames {
		f.failures(frame, []byte{0xff}, func(bent []byte) error {
			forged := bytes.Clone(b[:9])
			for _, frame := range slices.Concat(frames[:i], [][]byte{bent}, frames[i+1:]) {
				forged = append(binary.LittleEndian.AppendUint32(forged, uint32(len(frame))), frame...)
			}
			_, _, err := wire.ReadSnapshot(bytes.NewReader(append(forged, make([]byte, sha256.Size)...)))
			return err
		})
	}
}

// fullState has two rows in every table, with a value in every field.
func fullState() *ledger.State {
	st := new(ledger.State)
	v := reflect.ValueOf(st).Elem()
	for i := range v.NumField() {
		if f := v.Field(i); !strings.Contains(f.Type().String(), "ledger.Table[") {
			ledgertest.Fill(f.Addr().Interface())
		}
	}
	var devices []struct { // as they were when their forms were pinned
		UUID  string
		Lease ledger.LeaseID
	}
	ledgertest.Fill(&devices)
	for i, d := range devices {
		st.Devices[i].UUID, st.Devices[i].Lease = d.UUID, d.Lease
	}
	st.Balances, st.Customers, st.Suppliers, st.Hosts = fullTable[int64](), fullTable[ledger.CustomerState](), fullTable[ledger.SupplierState](), fullTable[ledger.HostState]()
	st.Jobs, st.Leases, st.Keys = fullTable[ledger.JobState](), fullTable[ledger.LeaseState](), fullTable[ledger.KeyState]()
	st.Refused[0], st.Refused[1] = st.Keys, st.Keys
	return st
}

func fullTable[T any]() ledger.Table[T] {
	return ledger.Table[T]{Count: 2, Rows: func(yield func(*T) bool) {
		row := new(T)
		if order, ok := any(row).(*ledger.OrderRecord); ok {
			order.Command = new(ledger.Mint)
		}
		ledgertest.Fill(row)
		if yield(row) {
			yield(row)
		}
	}}
}

// Every command, entry and row of a snapshot has its bytes for good, and so has
// what a key remembers of a command. testdata/forms.txt has them, for the least
// value of each kind and for one with all fields set, and where decoding fails.
func TestForms(t *testing.T) {
	var f forms
	for i, cmd := range ledgertest.Commands() {
		if want := ledger.CommandKind(i + 1); cmd.Kind() != want {
			t.Fatalf("%T has kind %d, want %d", cmd, cmd.Kind(), want)
		}
		f.command("bare", cmd)
		ledgertest.FillCommand(cmd)
		f.command("full", cmd)
	}
	transfer, usage := ledger.Entry{Kind: ledger.EntryTransfer}, ledger.Entry{Kind: ledger.EntryUsage, Usage: new(ledger.Usage)}
	f.entry("bare", &transfer)
	f.entry("bare", &usage)
	ledgertest.Fill(&transfer.Transfer)
	ledgertest.Fill(usage.Usage)
	f.entry("full", &transfer)
	f.entry("full", &usage)
	for _, fact := range ledgertest.Facts() {
		e := ledger.Entry{Kind: fact.Kind(), Fact: fact}
		f.entry("bare", &e)
		ledgertest.Fill(e.Fact)
		f.entry("full", &e)
	}
	for _, name := range []string{"state", "state under the revised rules", "state with extra dimensions", "state with extra dimensions and orders", "state with extra dimensions, orders and web sessions",
		"state with extra dimensions, orders, web sessions, memos and started payouts",
		"state with extra dimensions, orders, web sessions, memos, started payouts and scoped keys",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys and a market",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market and forgetting",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting and the amendment",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment and held earnings",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment, held earnings, caps and reports",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment, held earnings, caps, reports and locations",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment, held earnings, caps, reports, locations and dollars",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment, held earnings, caps, reports, locations, dollars and repriced sales",
		"state with extra dimensions, orders, web sessions, memos, started payouts, scoped keys, a market, forgetting, the amendment, held earnings, caps, reports, locations, dollars, repriced sales and retaken fines"} {
		st := fullState()
		st.Revised = name != "state"
		st.Amended = strings.Contains(name, "amendment")
		st.HoldsEarnings = strings.Contains(name, "held earnings")
		st.Caps = strings.Contains(name, "caps")
		for i := range st.Fines {
			if st.Caps {
				ledgertest.Fill(&st.Fines[i].Report)
			}
		}
		for i := range st.Pools {
			if !strings.Contains(name, "memos") {
				st.Pools[i].Memo = ledger.Memo{}
			}
		}
		if strings.Contains(name, "extra") {
			st.ExtraLeases = fullTable[ledger.ExtraLease]()
		} else {
			st.ExtraOffers = nil
		}
		if strings.Contains(name, "orders") {
			st.People, st.Orders = fullTable[ledger.Person](), fullTable[ledger.OrderRecord]()
		} else {
			st.Controls = ledger.Controls{}
		}
		if !strings.Contains(name, "locations") {
			st.Locations = nil
		}
		if strings.Contains(name, "dollars") {
			st.EarningsHolds[0].Unconverted, st.EarningsHolds[0].Dollars = 1, 2
		} else {
			st.LaterRevision, st.Deadlines = 0, nil
		}
		if strings.Contains(name, "repriced") {
			st.LaterRevision = ledger.RevisionClaims
			st.ClaimBooks = slices.Grow(st.ClaimBooks, 1)[:1] // the audit's kept snapshot pins the unexported fields
		}
		if strings.Contains(name, "retaken") {
			st.LaterRevision = ledger.RevisionUndo
		}
		if !strings.Contains(name, "started") {
			st.StartedPayouts = nil
		}
		if !strings.Contains(name, "scoped") {
			st.RevisedTwice, st.SharedKeyOrders, st.Restrictions, st.Reductions = false, 0, nil, false
			st.Recoveries, st.PayoutsHeld = nil, false
		}
		if !strings.Contains(name, "market") {
			st.HostRecords, st.EarnedStake = nil, ledger.EarnedStake{}
		}
		if !strings.Contains(name, "web") {
			st.Invitations = nil
			st.PayoutAddresses, st.Claims, st.GPUOffers, st.Receivers = nil, nil, nil, nil
			st.WebSessions, st.LastWebSession, st.CustomerTerms = nil, 0, false
		} else {
			st.Invoices = fullTable[ledger.Invoice]()
		}
		if strings.Contains(name, "forgetting") {
			st.UnsortedKeys, st.BriefKeys = st.Keys, st.Refused
		} else {
			st.Forgetting = ledger.Forgetting{}
		}
		var b bytes.Buffer
		if err := wire.WriteState(&b, st, nil); err != nil {
			t.Fatal(err)
		}
		f.text.WriteString(name + "\n")
		for _, frame := range framesOf(b.Bytes()) {
			fmt.Fprintf(&f.text, "  %x\n", frame)
		}
	}
	f.snapshot("with pools", snapshotOf(t, poolLedger(t), nil))
	f.snapshot("with refusals", snapshotOf(t, forgettingLedger(t), []byte("extra")))

	path := filepath.Join("testdata", "forms.txt")
	if *update {
		if err := os.WriteFile(path, []byte(f.text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(f.text.String(), "\n")); diff != "" {
		t.Errorf("%s changed; a released form never does (-want +got):\n%s", path, diff)
	}
}
