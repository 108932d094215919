package hostd

import (
	"slices"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/traffic"
	"github.com/joulecloud/joule/settlement/dimension"
)

// readProbe returns a task's current value of an extra dimension, as meter.ExtraReading
// defines it. It must be quick: it runs at every checkpoint, freeze and thaw.
type readProbe func() (value uint64, known bool)

// probeOpeners has the function that starts measuring each extra dimension. It is called
// before the task runs, and again after a restart of hostd.
var probeOpeners = [dimension.Count]func(*task) readProbe{
	dimension.Traffic: (*task).openTraffic,
	dimension.Disk:    (*task).openDisk,
}

// openProbes starts measuring the extra dimensions that the lease has a price for or that the
// owner caps, unless that is done. The caller holds meterMu.
func (t *task) openProbes() {
	metered := t.record().Grant.Metered
	for i, read := range t.probes {
		if read == nil && (slices.Contains(metered, dimension.Extra(i).Name) || t.d.caps(i)) {
			t.probes[i] = probeOpeners[dimension.Core+i](t)
		}
	}
}

// readProbes reads the lease's extra dimensions. The caller holds meterMu.
func (t *task) readProbes() (r meter.ExtraReading) {
	t.openProbes()
	metered := t.record().Grant.Metered
	for i, read := range t.probes {
		if read == nil {
			continue
		}
		value, known := read()
		if t.d.caps(i) {
			t.d.traffic.add(t.id, value, t.d.around.now())
		}
		if slices.Contains(metered, dimension.Extra(i).Name) {
			r[i].Value, r[i].Known = value, known
		}
	}
	return r
}

// caps reports whether the owner has set a monthly cap for an extra dimension.
func (d *daemon) caps(extra int) bool {
	return dimension.Core+extra == int(dimension.Traffic) && d.cfg.Sell.TrafficBytes > 0
}

// openTraffic meters the bytes of the task's users, which the relay counts, and those between
// its group's network and the internet, which the kernel counts.
func (t *task) openTraffic() readProbe {
	counter, err := traffic.Open(t.dir)
	if err != nil {
		t.log.Error("traffic can't be counted and isn't billed", "error", err)
		return func() (uint64, bool) { return 0, false }
	}
	// The host's network carries others' packets too, and gVisor's packets bypass netfilter.
	req := t.record().Request
	counting := req.NetworkPath != "" && !req.NetworkNone && !oci.NewRunc(t.process().Spec().Runtime, "").OwnKernel()
	if counting {
		if err := container.CountTraffic(t.d.ctx, req.NetworkPath); err != nil {
			t.log.Error("the kernel can't count the task's traffic: only its users' bytes are billed", "error", err)
			counting = false
		}
	}
	return func() (uint64, bool) {
		if counting {
			bytes, err := container.TakeTraffic(req.NetworkPath)
			if err == nil && bytes > 0 {
				err = counter.Direct(bytes)
			}
			if err != nil {
				t.log.Warn("the task's traffic can't be read", "error", err)
			}
		}
		total := counter.Total()
		return total, counting || total > 0
	}
}

// openDisk meters the whole MiB that the task holds on the host's disk.
func (t *task) openDisk() readProbe {
	return func() (uint64, bool) {
		running := t.running.Load()
		if running == nil {
			return 0, false
		}
		bytes, known := running.BilledDisk()
		return uint64(bytes >> 20), known
	}
}
