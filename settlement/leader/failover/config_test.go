package failover

import (
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/settlement/witness"
)

// The margin covers a host that freezes late and has a slow clock, or there is no
// controller (rule T1).
func TestT1_MarginIsLongEnough(t *testing.T) {
	for margin, ok := range map[time.Duration]bool{Default().Margin: true, marginMin: true, marginMin - 1: false, 0: false} {
		cfg := Default()
		cfg.Margin = margin
		c, err := New(cfg, Deps{Witness: witness.New()}, nil)
		if ok != (err == nil) || ok != (c != nil) {
			t.Errorf("a margin of %s: got %v", margin, err)
		}
		if err != nil && !strings.Contains(err.Error(), "at least 27.272") {
			t.Errorf("a margin of %s: got %q, want it to say what is enough", margin, err)
		}
	}
	// Whatever the figures become: a host that uses all of it up is done by then.
	host := 1 - driftPPM/1e6
	for _, term := range []time.Duration{witness.TermDefault, witness.TermMax} {
		if ends, gone := (time.Duration(standby.LocalTerm(int64(term)))+freezeMax).Seconds()/host, (term + marginMin).Seconds(); ends > gone {
			t.Errorf("a host runs for %.6f s, and is taken to be gone after %.6f s", ends, gone)
		}
	}
}
