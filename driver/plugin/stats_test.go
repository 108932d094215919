package plugin

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func TestUsage(t *testing.T) {
	t0 := time.Unix(1_800_000_000, 0)
	u := func(v uint64) *uint64 { return &v }
	const coreMHz = 4000
	full := &hostapi.Stats{At: t0, CPUUsec: u(1_000_000), UserUsec: u(700_000), SystemUsec: u(300_000), MemoryBytes: u(10), MemoryUsed: u(8), MemoryMaxEver: u(12),
		MemoryCache: u(2), Swap: u(0), ThrottledPeriods: u(3), ThrottledNs: u(4)}
	next := &hostapi.Stats{At: t0.Add(2 * time.Second), CPUUsec: u(2_000_000), UserUsec: u(1_600_000), SystemUsec: u(400_000), MemoryBytes: u(0)}
	memory := &nomadpb.MemoryUsage{Rss: 8, Cache: 2, Usage: 10, MaxUsage: 12, MeasuredFields: []nomadpb.MemoryUsage_Fields{nomadpb.MemoryUsage_RSS,
		nomadpb.MemoryUsage_CACHE, nomadpb.MemoryUsage_SWAP, nomadpb.MemoryUsage_USAGE, nomadpb.MemoryUsage_MAX_USAGE}}
	throttled := &nomadpb.CPUUsage{ThrottledPeriods: 3, ThrottledTime: 4, MeasuredFields: []nomadpb.CPUUsage_Fields{nomadpb.CPUUsage_THROTTLED_PERIODS, nomadpb.CPUUsage_THROTTLED_TIME}}
	usageOnly := &nomadpb.MemoryUsage{MeasuredFields: []nomadpb.MemoryUsage_Fields{nomadpb.MemoryUsage_USAGE}} // 0 that was measured is 0
	cpu := func(system, user, percent, ticks float64, measured ...nomadpb.CPUUsage_Fields) *nomadpb.CPUUsage {
		return &nomadpb.CPUUsage{SystemMode: system, UserMode: user, Percent: percent, TotalTicks: ticks, MeasuredFields: measured}
	}
	for name, tt := range map[string]struct {
		last, now *hostapi.Stats
		coreMHz   float64
		cpu       *nomadpb.CPUUsage
		mem       *nomadpb.MemoryUsage
	}{
		"the first has no percentage": {nil, full, coreMHz, throttled, memory},
		"difference": {full, next, coreMHz,
			cpu(5, 45, 50, 2000, nomadpb.CPUUsage_SYSTEM_MODE, nomadpb.CPUUsage_USER_MODE, nomadpb.CPUUsage_PERCENT, nomadpb.CPUUsage_TOTAL_TICKS), usageOnly},
		"unknown topology": {full, next, 0,
			cpu(5, 45, 50, 0, nomadpb.CPUUsage_SYSTEM_MODE, nomadpb.CPUUsage_USER_MODE, nomadpb.CPUUsage_PERCENT), usageOnly},
		"nothing could be read": {full, &hostapi.Stats{At: t0.Add(time.Second)}, coreMHz, &nomadpb.CPUUsage{}, &nomadpb.MemoryUsage{}},
		"only the total": {&hostapi.Stats{At: t0, CPUUsec: u(0)}, &hostapi.Stats{At: t0.Add(time.Second), CPUUsec: u(2_000_000)}, coreMHz,
			cpu(0, 0, 200, 8000, nomadpb.CPUUsage_PERCENT, nomadpb.CPUUsage_TOTAL_TICKS), &nomadpb.MemoryUsage{}},
		"backwards":       {next, full, coreMHz, throttled, memory},
		"no time between": {full, full, coreMHz, throttled, memory},
	} {
		t.Run(name, func(t *testing.T) {
			got := usage(tt.last, tt.now, tt.coreMHz)
			want := &nomadpb.TaskStats{Timestamp: timestamppb.New(tt.now.At), AggResourceUsage: &nomadpb.TaskResourceUsage{Cpu: tt.cpu, Memory: tt.mem}}
			if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
				t.Errorf("usage (-want +got):\n%s", diff)
			}
		})
	}
}

func TestTaskStatsOverTheWire(t *testing.T) {
	r := newRig(t)
	cfg, _ := r.start(t, "/bin/sleep", "60")
	began := time.Now().Round(0) // the wall clock alone, as it travels: it may be adjusted meanwhile
	r.fake.set(func() {
		r.fake.stats = func(string) *hostapi.Stats {
			now := time.Now().Round(0)
			used := uint64(now.Sub(began).Microseconds() / 4) // a quarter of a core
			return &hostapi.Stats{At: now, CPUUsec: &used}
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	ch, err := r.TaskStats(ctx, cfg.Id, 100*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	first := within(t, time.Minute, ch, "first reading")
	if got := first.Stats.AggResourceUsage.Cpu.MeasuredFields; len(got) != 0 {
		t.Errorf("first: got %v measured, want nothing", got)
	}
	// hostd is away for a while: readings are missing, the stream is not.
	r.crash()
	time.Sleep(250 * time.Millisecond)
	r.revive(t)
	for range 3 {
		got := within(t, 5*time.Second, ch, "reading").Stats.AggResourceUsage.Cpu
		if !cmp.Equal(got.MeasuredFields, []nomadpb.CPUUsage_Fields{nomadpb.CPUUsage_PERCENT}) || got.Percent < 24.9 || got.Percent > 25.1 {
			t.Errorf("got %+v, want 25 percent", got)
		}
	}
	cancel()
	end := make(chan struct{})
	go func() {
		for range ch {
		}
		close(end)
	}()
	within(t, 5*time.Second, end, "end with the context")

	own, err := r.d.TaskStats(t.Context(), cfg.Id, 20*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.DestroyTask(cfg.Id, true); err != nil {
		t.Fatal(err)
	}
	end = make(chan struct{})
	go func() {
		for range own {
		}
		close(end)
	}()
	within(t, 5*time.Second, end, "end with the task")
}
