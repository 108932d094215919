package gpuwatch

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/internal/startcode"
)

var card = &gpu.Device{UUID: "GPU-a", MemoryMiB: new(uint64(24576))}

func using(mib uint64) gpu.Reading { return gpu.Reading{UUID: card.UUID, MemoryUsedMiB: &mib} }

var (
	lost    = gpu.Reading{UUID: card.UUID, Lost: true}
	broken  = gpu.Reading{UUID: card.UUID, Broken: "has had Xid 119", MemoryUsedMiB: new(uint64(0))}
	unread  = gpu.Reading{UUID: card.UUID, Error: "Driver Not Loaded"}
	unsized = gpu.Reading{UUID: card.UUID}
)

// phase is one reading a second.
type phase struct {
	reading gpu.Reading
	seconds int
	want    Verdict
}

func TestH8_Verdicts(t *testing.T) {
	for story, phases := range map[string][]phase{
		"a desktop":                     {{using(500), 100, Sound}, {using(2457), 100, Sound}},
		"the owner's program":           {{using(23000), 3, Sound}, {using(23000), 1, Occupied}, {using(500), 60, Occupied}, {using(500), 1, Sound}},
		"memory that is freed late":     {{using(23000), 2, Sound}, {using(0), 1, Sound}, {using(23000), 2, Sound}},
		"one program after another":     {{using(2458), 4, Occupied}, {using(0), 50, Occupied}, {using(9000), 1, Occupied}, {using(0), 50, Occupied}},
		"unknown use isn't zero":        {{using(9000), 4, Occupied}, {unsized, 100, Occupied}, {unread, 100, Occupied}},
		"a failed reading isn't death":  {{unread, 100, Sound}},
		"a card that comes back":        {{lost, 1, Dead}, {unread, 100, Dead}, {using(0), 60, Dead}, {using(0), 1, Sound}},
		"a card that comes and goes":    {{lost, 1, Dead}, {using(0), 50, Dead}, {lost, 1, Dead}, {using(0), 50, Dead}},
		"a fatal error isn't forgotten": {{broken, 1, Dead}, {lost, 1, Dead}, {using(0), 1000, Dead}},
		"a dead card isn't occupied":    {{lost, 1, Dead}, {using(9000), 30, Dead}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var findings Findings
			for i, p := range phases {
				for range p.seconds {
					time.Sleep(time.Second)
					findings.ObserveIdle(&p.reading, card)
				}
				if got := findings.Of(card.UUID).Verdict; got != p.want {
					t.Errorf("%s, phase %d: got %q, want %q", story, i+1, got, p.want)
				}
			}
			if got := findings.Of("GPU-b"); got != (Finding{}) {
				t.Errorf("%s: its neighbour has %+v", story, got)
			}
		})
	}
}

func TestASmallCardsOwnerMayUse1GiB(t *testing.T) {
	if got := OwnersShareMiB(&gpu.Device{MemoryMiB: new(uint64(4096))}); got != 1024 {
		t.Errorf("got %d MiB", got)
	}
}

func TestAVerdictLastsUntilTheNextBoot(t *testing.T) {
	file := filepath.Join(t.TempDir(), "verdicts")
	load := func(boot string) *Findings {
		var findings Findings
		findings.Load(file, boot, slog.New(slog.DiscardHandler))
		return &findings
	}
	load("first").Observe(&broken)
	if got, want := load("first").Of(card.UUID), (Finding{Dead, broken.Broken, startcode.GPUCrashed}); got != want {
		t.Errorf("after a restart: got %+v, want %+v", got, want)
	}
	if got := load("second").Of(card.UUID); got != (Finding{}) {
		t.Errorf("after a reboot: got %+v", got)
	}
}
