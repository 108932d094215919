package meter

import (
	"errors"
	"testing"

	"github.com/joulecloud/joule/settlement/dimension"
)

// The readings have a gap, a lower value, a freeze and a new epoch.
func TestExtraTotals(t *testing.T) {
	for i := range dimension.Extras {
		at := func(ms int64, value uint64) Reading {
			r := Reading{MonoNs: ms * 1e6}
			r.Extra[i].Value, r.Extra[i].Known = value, value != 0
			return r
		}
		m := New(Held{})
		if err := errors.Join(m.Start(at(0, 0), Active, 1), m.Checkpoint(at(5, 0))); err != nil || m.ExtraUsage().Known != 0 {
			t.Fatalf("before any reading: got %+v, %v", m.ExtraUsage(), err)
		}
		err := errors.Join(m.Checkpoint(at(10, 100)), m.Checkpoint(at(20, 0)), m.Freeze(at(30, 40)), m.Thaw(at(35, 150), 2), m.Stop(at(45, 170)))
		active, standby := uint64(20*40+10*150), uint64(5*40)
		if dimension.Extra(i).Unit.Counter {
			active, standby = 100+20, 50
		}
		if got := m.ExtraUsage(); err != nil || got.Known != 1<<i || got.Active[i] != active || got.Standby[i] != standby {
			t.Errorf("%s: got %+v, %v, want %d active and %d on standby", dimension.Extra(i).Name, got, err, active, standby)
		}
	}
}
