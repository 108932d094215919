package meter

import (
	"testing"

	"pgregory.net/rapid"
)

// seen is a boundary at which the device was last seen to work at goodNs.
func seen(monoNs, goodNs int64, isLost bool) Reading {
	r := gpu(monoNs, DeviceReading{Lost: isLost})
	r.GPU.GoodNs = goodNs
	return r
}

func TestH8_GPUTimeEndsAtTheLastGoodReading(t *testing.T) {
	for story, c := range map[string]struct {
		end    func(*Meter) error
		wantMs uint64
	}{
		"the probe is silent":     {func(*Meter) error { return nil }, 1500},
		"the card is dead":        {func(m *Meter) error { return m.Stop(seen(31_000*ms, 1500*ms, true)) }, 1500},
		"nobody sees the end":     {func(m *Meter) error { return m.StopEstimated(0) }, 1500},
		"the card works":          {func(m *Meter) error { return m.Checkpoint(seen(32_000*ms, 31_500*ms, false)) }, 31_500},
		"the task ends":           {func(m *Meter) error { return m.Stop(seen(31_000*ms, 1500*ms, false)) }, 31_000},
		"it had ended before":     {func(m *Meter) error { return m.Stop(seen(20_000*ms, 1500*ms, true)) }, 1500},
		"the task stands by":      {func(m *Meter) error { return m.Freeze(seen(31_000*ms, 1500*ms, false)) }, 31_000},
		"the probe never answers": {func(m *Meter) error { return m.Checkpoint(seen(100_000*ms, 1500*ms, false)) }, 40_000},
	} {
		m := New(Held{GPUs: 1})
		m.HoldGPUs([]string{"GPU-a"}, 0)
		must(t, m.Start(known(0, 0), Active, 1))
		must(t, m.Checkpoint(seen(2000*ms, 1500*ms, false)))
		must(t, m.Checkpoint(seen(30_000*ms, 1500*ms, false)))
		must(t, c.end(m))
		if got := m.Usage(); got.Active.GPUMs != c.wantMs || got.Standby.GPUMs != 0 {
			t.Errorf("%s: got %+v, want %d ms of the GPU", story, got, c.wantMs)
		}
	}
}

// The ledger would refuse such a record, and every later one until the total has caught up.
func TestGPUTimeNeverGoesDown(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := New(Held{GPUs: 1})
		m.HoldGPUs([]string{"GPU-a"}, 0)
		must(t, m.Start(known(0, 0), Active, 1))
		var nowNs int64
		var before Usage
		for range rapid.IntRange(1, 30).Draw(t, "boundaries") {
			nowNs += rapid.Int64Range(0, 40_000).Draw(t, "dt") * ms
			r := seen(nowNs, rapid.Int64Range(0, nowNs+ms).Draw(t, "good"), rapid.IntRange(0, 4).Draw(t, "lost") == 0)
			switch turns := rapid.IntRange(0, 3).Draw(t, "turns") == 0; {
			case !turns:
				must(t, m.Checkpoint(r))
			case m.State == Active:
				must(t, m.Freeze(r))
			default:
				must(t, m.Thaw(r, 1))
			}
			u := m.Usage()
			if u.Active.GPUMs < before.Active.GPUMs || u.Standby.GPUMs < before.Standby.GPUMs || u.Active.GPUMs > u.Active.WallMs {
				t.Fatalf("got %+v after %+v", u, before)
			}
			before = u
		}
	})
}
