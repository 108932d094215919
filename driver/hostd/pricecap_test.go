package hostd

import (
	"testing"

	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session"
)

func TestU10_AStandbyIsThrottledToItsOwnCap(t *testing.T) {
	both := &session.Cap{NUSDPerHour: 400, StandbyNUSDPerHour: new(int64(0))}
	one := &session.Cap{NUSDPerHour: 400}
	got := [...]int64{allowanceIn(meter.Active, both).NUSDPerHour, allowanceIn(meter.Standby, both).NUSDPerHour, allowanceIn(meter.Standby, one).NUSDPerHour}
	if want := [...]int64{400, 0, 400}; got != want {
		t.Errorf("active, on standby, and on standby without a cap for that: got %v, want %v", got, want)
	}
}
