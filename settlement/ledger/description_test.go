package ledger

import (
	"reflect"
	"testing"
)

func TestEveryKindIsDescribed(t *testing.T) {
	for kind := KindCreateCustomer; kind <= KindLast; kind++ {
		cmd, d := NewCommand(kind), &commands[kind]
		if cmd == nil || cmd.Kind() != kind {
			t.Errorf("kind %d: got the command %T", kind, cmd)
			continue
		}
		fields := reflect.ValueOf(cmd).Elem()
		wraps := fields.FieldByName("Command").IsValid()
		switch {
		case kind != KindOrder && (d.keyed == nil) == (d.keyless == nil):
			t.Errorf("%T: want either apply or keyless", cmd)
		case d.Words == "" && !wraps && (d.MayNeedSignature || len(d.Givers) > 0):
			t.Errorf("%T: people give it, but it has no words", cmd)
		case d.when != nil && d.needs == needsQuorum:
			t.Errorf("%T: has when, but no needs", cmd)
		case d.Pasted != "" && fields.FieldByName(d.Pasted).Kind() != reflect.String:
			t.Errorf("%T: pasted names %q, which is no text field", cmd, d.Pasted)
		}
	}
}

// unlistedCommand has a kind without a description.
type unlistedCommand struct{ RetireHost }

func (*unlistedCommand) Kind() CommandKind { return KindLast + 1 }

// Rule O2: a command needs a quorum unless its description says otherwise.
func TestUnlistedCommandNeedsQuorum(t *testing.T) {
	l := New()
	l.controls.Approvals = ApprovalPolicy{Operators: 2, Above: 1 << 60}
	waits, res := l.Authorize(1, "k", &Order{By: "ann", Role: RoleOperator, Command: &unlistedCommand{}})
	if !waits || res.Code != CodeOK {
		t.Errorf("without a description: waits is %t, result %+v", waits, res)
	}
	least := command[RetireHost]{apply: (*Ledger).retireHost}.commandType()
	if least.needs != needsQuorum || least.value != nil || least.Givers != nil {
		t.Errorf("with apply alone: got %+v", least)
	}
}
