package render

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Every number in a result says its unit in its JSON name, or is on the list
// of numbers that have none.
func TestNumbersCarryTheirUnits(t *testing.T) {
	plain := []string{"id", "number", "customer_id", "supplier_id", "host_id", "rate_id", "lease_id", "seq", "last_seq", "entries",
		"applied_index", "sessions", "unread_blocks", "entry", "hosts", "prior", "grace", "fine_id", "report_fine_id", "status", "withdrawal_id", "leases", "open_leases", "gpus", "milli_cores", "quantity",
		"slots", "slot", "held", "standbys", "ready", "active", "standby", "count", "closed", "epoch", "from_lease", "to_lease",
		"uses", "used", "operators", "approvals_missing", "next_after_id", "code", "counts", "position", "requests_per_minute", "keys_version", "limited", "rank", "rivals", "all_hosts", "measured_gpus", "measured_hosts", "unreached_hosts", "cut_off_services", "farther_hosts", "free_cores", "free_gpus", "max_count", "room", "version",
		"pool", "max_concurrency", "max_websockets", "websockets", "connections", "in_flight", "waiting", "requests", "repeats", "failures", "cancels", "cancelled_by", "reduces", "tasks", "waiting_runs"} // quantity has its unit beside it
	suffixes := []string{"_nusd", "_nj", "cents", "_ms", "_us", "_ppm", "_mib", "_mhz", "_mj", "_percent", "_bytes", "_seconds", "_mbit", "_gb_per_second", "nusd_per_hour", "_nusd_per_gib", "nusd_per_joule"}
	seen := map[protoreflect.FullName]bool{}
	var check func(protoreflect.MessageDescriptor)
	check = func(d protoreflect.MessageDescriptor) {
		if seen[d.FullName()] {
			return
		}
		seen[d.FullName()] = true
		for i := range d.Fields().Len() {
			f := d.Fields().Get(i)
			switch f.Kind() {
			case protoreflect.MessageKind:
				check(f.Message())
			case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind:
				name := units(USD)(withCurrency(t, d), f)
				hasUnit := slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(name, s) })
				if !hasUnit && !slices.Contains(plain, name) {
					t.Errorf("%s: printed as %q, which says no unit", f.FullName(), name)
				}
			}
		}
	}
	methods := joulev1.File_joule_v1_settlement_proto.Services().ByName("SettlementService").Methods()
	for i := range methods.Len() {
		check(methods.Get(i).Output())
	}
	if len(seen) < 20 {
		t.Errorf("messages checked: got %d, want every result's", len(seen))
	}
}

// withCurrency is a message of d whose currencies are set, as in real answers.
func withCurrency(t *testing.T, d protoreflect.MessageDescriptor) protoreflect.Message {
	t.Helper()
	typ, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	m := typ.New()
	for i := range d.Fields().Len() {
		if f := d.Fields().Get(i); f.Enum() != nil && f.Enum() == Joule.Descriptor() {
			m.Set(f, protoreflect.ValueOfEnum(Joule.Number()))
		}
	}
	return m
}

func TestAmountUnits(t *testing.T) {
	field := func(m proto.Message, name protoreflect.Name) string {
		return units(Joule)(m.ProtoReflect(), m.ProtoReflect().Descriptor().Fields().ByName(name))
	}
	for _, tt := range []struct {
		name, got, want string
	}{
		{"an account in USD", field(&joulev1.Account{Currency: USD}, "balance"), "balance_nusd"},
		{"an account in JOULE", field(&joulev1.Account{Currency: Joule}, "balance"), "balance_nj"},
		{"an entry that moves nothing", field(&joulev1.JournalEntry{}, "amount"), ""},
		{"a hold of a USD payer", field(&joulev1.Lease{PayIn: USD}, "hold"), "hold_nusd"},
		{"a hold of one who never said", field(&joulev1.Lease{}, "hold"), "hold_nusd"},
		{"a hold of a JOULE payer", field(&joulev1.Lease{PayIn: Joule}, "hold"), "hold_nj"},
		{"a balance asked for in JOULE", field(&joulev1.DepositResponse{}, "balance"), "balance_nj"},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, tt.got, tt.want)
		}
	}
}
