package audit

import (
	"crypto/ed25519"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// samples goes on with a sample of each new kind of command that no step before it has given.
// If the ledger refuses a sample, TestDataOfEveryVersion asks for such a step.
func (w *world) samples() *world {
	for kind := ledger.KindConfirmRecovery + 1; kind <= ledger.KindLast; kind++ {
		given := slices.ContainsFunc(w.blocks, func(b *wire.Block) bool {
			return slices.ContainsFunc(b.Envelopes, func(e ledger.Envelope) bool { return e.Command.Kind() == kind })
		})
		comesLast := kind >= ledger.KindForget && kind <= ledger.KindHoldingRevision || kind >= ledger.KindOpenCappedLease && kind <= ledger.KindUndoRevision
		if !given && !comesLast {
			w.sample(kind)
		}
	}
	return w
}

// sample gives a command whose numbers are 1, and whose texts name a new customer, supplier and host.
func (w *world) sample(kind ledger.CommandKind) ledger.Result {
	name := fmt.Sprint("sample-", uint16(kind))
	w.do(&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: ledger.USD}, &ledger.CreateSupplier{Name: name},
		&ledger.EnrollHost{Name: name, Supplier: name, Class: ledger.ClassCrowd, PublicKey: [32]byte(hostKey(name).Public().(ed25519.PublicKey))}).must(10)
	cmd := ledger.NewCommand(kind)
	for _, field := range reflect.ValueOf(cmd).Elem().Fields() {
		switch {
		case field.Kind() == reflect.String:
			field.SetString(name)
		case field.CanInt():
			field.SetInt(1)
		case field.CanUint():
			field.SetUint(1)
		}
	}
	return w.do(cmd).commit(10)[0]
}

func TestSamplesOfSmallCommands(t *testing.T) {
	w := script()
	for _, kind := range []ledger.CommandKind{ledger.KindRetireHost, ledger.KindSuspendCustomer, ledger.KindSetCreditLine, ledger.KindDeposit} {
		if res := w.sample(kind); res.Code != ledger.CodeOK {
			t.Errorf("kind %d: got %v %s", kind, res.Code, res.Msg)
		}
	}
}
