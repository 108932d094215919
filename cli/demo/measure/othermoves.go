package measure

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// OtherMove is a move of a slot that none of the demo's faults explains.
type OtherMove struct {
	Time     time.Time `json:"time"`
	Slot     int       `json:"slot"`
	Epoch    int       `json:"epoch"`
	From     string    `json:"from"`
	To       string    `json:"to"`
	Reason   string    `json:"reason"` // as the journal has it
	Evidence string    `json:"evidence"`
	Wrong    bool      `json:"wrong"` // somebody is blamed for it
}

// fault is a failure that the demo has injected.
type fault struct {
	alloc       string // whose slot is to move
	what        string
	from, until time.Time // until another task answered
}

const clockToTheMs = "15:04:05.000"

// otherMoves finds the moves of slots that no fault explains. seen are the leader's records.
func otherMoves(slots map[int][]tenure, faults []fault, seen []*joulev1.SlotMove) []OtherMove {
	out := []OtherMove{}
	name := func(l *joulev1.Lease) string { return fmt.Sprintf("L%d on %s", l.Id, l.Host) }
	for slot, tenures := range slots {
		for i := 1; i < len(tenures); i++ {
			old, t, at := tenures[i-1].lease, tenures[i], time.UnixMilli(tenures[i].from)
			explains := func(f fault) bool {
				return f.alloc == old.AllocId && t.from >= f.from.UnixMilli() && !at.After(f.until)
			}
			if t.why == "" || slices.ContainsFunc(faults, explains) {
				continue
			}
			evidence := "before the first fault"
			for n, f := range faults {
				if f.from.Before(at) {
					evidence = fmt.Sprintf("%.0f ms after fault %d (%s)", demo.Ms(at.Sub(f.from)), n+1, f.what)
				}
			}
			evidence += fmt.Sprintf("; its holder had had it for %d ms", t.from-tenures[i-1].from)
			if j := slices.IndexFunc(seen, func(m *joulev1.SlotMove) bool { return int(m.Epoch) == t.epoch }); j >= 0 {
				evidence += "; the leader's steps in ms: " + formatSteps(seen[j], at, 0)
			}
			out = append(out, OtherMove{at, slot, t.epoch, name(old), name(t.lease), t.why, evidence, !strings.HasSuffix(t.why, "fault: none")})
		}
	}
	slices.SortFunc(out, func(a, b OtherMove) int { return a.Epoch - b.Epoch })
	return out
}

func (m OtherMove) String() string {
	kind := "planned move"
	if m.Wrong {
		kind = "wrong failover"
	}
	return fmt.Sprintf("%s at %s: slot %d from %s to %s: %s; %s", kind, m.Time.Format(clockToTheMs), m.Slot, m.From, m.To, m.Reason, m.Evidence)
}
