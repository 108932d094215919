package pgrules

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testseed"
)

func TestDiskLevels(t *testing.T) {
	const plenty = 1 << 20
	for name, c := range map[string]struct {
		hostLimit, data, wal, other, spare, free int64 // MiB
		before, want                             Level
	}{
		"below 70 %":                         {plenty, 349, 100, 0, 0, plenty, Normal, Normal},
		"above":                              {plenty, 351, 40, 0, 0, plenty, Normal, Full},
		"just below again":                   {plenty, 345, 40, 0, 0, plenty, Full, Full},
		"well below again":                   {plenty, 330, 40, 0, 0, plenty, Critical, Normal},
		"clients that write all the same":    {plenty, 410, 40, 0, 0, plenty, Full, Critical},
		"temporary files":                    {plenty, 320, 40, 120, 0, plenty, Normal, Critical},
		"a lower limit of the host":          {150, 106, 10, 0, 0, plenty, Normal, Full},
		"second copies don't count":          {plenty, 300, 40, 0, 900, plenty, Normal, Normal},
		"unless the host's limit is near":    {700, 300, 40, 0, 300, plenty, Normal, Full},
		"a neighbour fills the file system":  {plenty, 50, 10, 0, 0, 100, Normal, Full},
		"and leaves nearly nothing, or less": {plenty, 50, 10, 0, 0, 20, Full, Critical},
	} {
		disk := Disk{Size: 500 * MiB, HostLimit: c.hostLimit * MiB}
		used := Usage{Data: c.data * MiB, WAL: c.wal * MiB, Other: c.other * MiB, Spare: c.spare * MiB, Free: c.free * MiB}
		if got := disk.Level(used, c.before); got != c.want {
			t.Errorf("%s: got the level %d, want %d", name, got, c.want)
		}
	}
}

// archiver is a primary's WAL in steps of 100 ms. Rates are in KiB per step.
type archiver struct {
	backlog           Backlog
	nowMs             int64
	written, archived int64 // KiB
	dropped           bool
}

// run returns how much the writers have written, and the largest backlog.
func (a *archiver) run(steps int, writeRate, archiveRate int64, failing bool) (written, most int64) {
	const segment = SegmentBytes / 1024
	for range steps {
		a.nowMs += 100
		var waiting []string
		for n := a.archived / segment; n < a.written/segment; n++ {
			waiting = append(waiting, fmt.Sprintf("%024X", n))
		}
		most = max(most, int64(len(waiting))*segment)
		verdict := a.backlog.Next(a.nowMs, waiting, failing)
		if verdict == Drop {
			a.dropped = true
			a.archived = a.written / segment * segment
		}
		if verdict != Pause {
			a.written += writeRate
			written += writeRate
		}
		a.archived = min(a.archived+archiveRate, a.written/segment*segment)
	}
	return written, most
}

func TestALoadIsSlowedToTheBucketsSpeed(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	for range 20 {
		archiveRate := 300 + random.Int64N(3000)
		writeRate := archiveRate + random.Int64N(6000)
		a := archiver{backlog: Backlog{Disk: Disk{Size: 10000 * MiB, HostLimit: 50 << 30}}}
		written, most := a.run(600, writeRate, archiveRate, false)
		behindMs := 100 * most / archiveRate
		if a.dropped || behindMs > 6000 || written < 600*archiveRate*9/10 {
			t.Errorf("writing %d and archiving %d KiB: dropped %v, up to %d ms behind, %d KiB written", writeRate, archiveRate, a.dropped, behindMs, written)
		}
	}
}

func TestAnOutageOfTheBucketStopsNoWriter(t *testing.T) {
	const light = 50 // KiB
	a := archiver{backlog: Backlog{Disk: testDisk}}
	for _, phase := range []struct {
		name        string
		steps       int
		archiveRate int64
		failing     bool
		dropped     bool
	}{
		{"it hangs", 300, 0, false, false},
		{"it fails", 600, 0, true, false},
		{"it works again", 600, 200, false, false},
		{"it fails for long", 6000, 0, true, true},
	} {
		written, most := a.run(phase.steps, light, phase.archiveRate, phase.failing)
		if written != int64(phase.steps)*light || a.dropped != phase.dropped || most*1024 > testDisk.BacklogMax()+SegmentBytes {
			t.Errorf("%s: %d KiB written, up to %d KiB waited, dropped %v", phase.name, written, most, a.dropped)
		}
	}
}

func TestNoWALIsDroppedBeforeTheBucketHasFailed(t *testing.T) {
	a := archiver{backlog: Backlog{Disk: testDisk}}
	if _, most := a.run(3000, 2000, 0, false); a.dropped || most*1024 > testDisk.BacklogMax()+2*SegmentBytes {
		t.Errorf("up to %d KiB waited, dropped %v", most, a.dropped)
	}
}

func TestWritersWaitOnlyForTheQuickestStandby(t *testing.T) {
	q := Quorum{MaxLag: 64 * MiB}
	far, near := Sender{Rank: 1, Valid: true}, Sender{Rank: 2, Valid: true, Replayed: 90 * MiB}
	joining := Sender{Valid: true}
	for name, c := range map[string]struct {
		senders []Sender
		want    bool
	}{"none": {nil, false}, "far": {[]Sender{far}, true}, "far and near": {[]Sender{far, near}, false}, "joining": {[]Sender{joining}, false}} {
		if got := q.OutrunsStandbys(100*MiB, c.senders, testDisk); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestSettings(t *testing.T) {
	settings, err := ParseSettings(`{"search_path": "it's \\ here", "auto_explain.log_min_duration": "1s"}`)
	if want := "auto_explain.log_min_duration = '1s'\nsearch_path = 'it''s \\\\ here'\n"; err != nil || settings.File() != want {
		t.Errorf("got %q, %v", settings.File(), err)
	}
	for text, want := range map[string]string{
		`{"synchronous_commit": "off"}`:     "can't be set",
		`{"max_wal_size": "9GB"}`:           "can't be set",
		`{"include_dir": "/"}`:              "can't be set",
		`{"FSYNC": "off"}`:                  "no name",
		`{"a = 1\nfsync": "off"}`:           "no name",
		`{"work_mem": "1MB'\nfsync = off"}`: "one line",
		`{"work_mem": 4}`:                   "JSON object of strings",
	} {
		if _, err := ParseSettings(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestTheAdvisedDiskHasRoomForARewrite(t *testing.T) {
	for _, size := range []int64{500 * MiB, 10_000 * MiB, 900_000 * MiB} {
		disk := Disk{Size: size, HostLimit: size}
		used := Usage{Data: size * 72 / 100, WAL: disk.BacklogMax(), Free: 9 * size}
		during := used
		during.Data += disk.RewriteRoom(used)
		if disk.RewriteRoom(used) == 0 || disk.Level(during, Full) == Critical {
			t.Errorf("%d MiB: the room is %d MiB", size/MiB, disk.RewriteRoom(used)/MiB)
		}
		advised := disk.SizeForRewrite(used, size/2)
		during.Data = used.Data + size/2
		if level := (Disk{Size: advised, HostLimit: advised}).Level(during, Normal); level != Normal || advised > 2*size {
			t.Errorf("%d MiB: the advice is %d MiB, with the level %d", size/MiB, advised/MiB, level)
		}
	}
}
