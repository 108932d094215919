package hostd

import (
	"slices"

	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/settlement/dimension"
)

// readProbe returns a task's current value of an extra dimension, as meter.ExtraReading
// defines it. It must be quick: it runs at every checkpoint, freeze and thaw.
type readProbe func() (value uint64, known bool)

// probeOpeners has the function that starts measuring each extra dimension. It is called
// before the task runs, and again after a restart of hostd.
var probeOpeners = [dimension.Count]func(*task) readProbe{}

// openProbes starts measuring the extra dimensions that the lease has a price for, unless
// that is done. The caller holds meterMu.
func (t *task) openProbes() {
	metered := t.record().Grant.Metered
	for i, read := range t.probes {
		if read == nil && slices.Contains(metered, dimension.Extra(i).Name) {
			t.probes[i] = probeOpeners[dimension.Core+i](t)
		}
	}
}

// readProbes reads the lease's extra dimensions. The caller holds meterMu.
func (t *task) readProbes() (r meter.ExtraReading) {
	t.openProbes()
	for i, read := range t.probes {
		if read != nil {
			r[i].Value, r[i].Known = read()
		}
	}
	return r
}
