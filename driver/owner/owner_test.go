package owner

import (
	"os"
	"slices"
	"testing"
	"testing/fstest"
	"time"
	_ "time/tzdata"
)

func TestPausesFollowTheWallClock(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	const layout = "2006-01-02 15:04 -07"
	for _, tt := range []struct{ now, hours, until, want string }{
		{"2026-06-01 20:00 +02", "20:00-08:00", "", ""},
		{"2026-06-01 07:59 +02", "20:00-08:00", "", ""},
		{"2026-06-01 08:00 +02", "20:00-08:00", "", "2026-06-01 20:00 +02"},
		{"2026-06-01 21:00 +02", "20:00-08:00", "09:00", "2026-06-02 20:00 +02"},
		{"2026-06-01 12:00 +02", "20:00-24:00", "23:00", "2026-06-01 23:00 +02"},
		{"2026-03-28 23:00 +01", "02:30-08:00", "", "2026-03-29 03:00 +02"},
		{"2026-03-28 23:00 +01", "02:10-02:50", "", "2026-03-30 02:10 +02"},
		{"2026-10-24 23:00 +02", "20:00-08:00", "07:00", "2026-10-25 07:00 +01"},
	} {
		now, _ := time.Parse(layout, tt.now)
		now = now.In(berlin)
		hours, err := ParseHours(tt.hours)
		var asked *Pause
		if until, err := ParseTimeOfDay(tt.until); err == nil {
			asked = &Pause{until.Next(now).UTC()}
		}
		got := ""
		if p := Current(asked, hours, now); p != nil {
			got = p.Until.Format(layout)
		}
		if err != nil || got != tt.want {
			t.Errorf("%+v: got %q, %v", tt, got, err)
		}
	}
}

func TestOwnerKeepsWholeCores(t *testing.T) {
	root := t.TempDir()
	if err := os.CopyFS(root, fstest.MapFS{
		"proc/meminfo":        {Data: []byte("MemTotal:  16777216 kB\n")},
		"proc/cpuinfo":        {Data: []byte("cpu MHz\t\t: 3000.5\n")},
		cpuDir[1:] + "online": {Data: []byte("0-3\n")},
		cpuDir[1:] + "cpu0/topology/thread_siblings_list": {Data: []byte("0,2\n")},
	}); err != nil {
		t.Fatal(err)
	}
	m, err := ReadMachine(root)
	if err != nil {
		t.Fatal(err)
	}
	for sell, want := range map[*Sell]Reserved{{}: {"", 0, 2048}, {Cores: 2, MemoryMiB: 12288}: {"0,2", 6000, 4096}, {Cores: 5}: {}, {MemoryMiB: 16385}: {}} {
		if got, err := sell.ReservedOn(m); got != want || (err != nil) != (want == Reserved{}) {
			t.Errorf("%+v: got %+v, %v", sell, got, err)
		}
	}
	if got := (&Sell{Cores: 2}).CoresOn(m); !slices.Equal(got, []int{1, 3}) {
		t.Errorf("got the cores %v for tasks", got)
	}
}
