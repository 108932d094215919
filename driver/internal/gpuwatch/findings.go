// Package gpuwatch interprets the probe's readings: whether a card is dead or in its owner's use, and when its samples were taken.
package gpuwatch

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/startcode"
)

// Verdict says what a card is fit for. Only a sound card gets a new task.
type Verdict string

// The verdicts.
const (
	Sound    Verdict = ""
	Doubtful Verdict = "doubtful" // it has a fault that its task may survive, or CUDA hasn't run on it
	Dead     Verdict = "dead"     // its task is ended
	Occupied Verdict = "occupied" // the machine's owner uses it
)

const (
	// ReleaseWait is how long the driver may take to free the memory of a process that has ended.
	ReleaseWait = 3 * time.Second
	// clearAfter keeps a card that comes and goes, or whose owner runs one program after another, off the market.
	clearAfter = time.Minute
)

// OwnersShareMiB returns how much of a card's memory its owner may use while the card is for sale. A desktop fits into it.
func OwnersShareMiB(card *gpu.Device) uint64 {
	const leastMiB = 1024
	if card.MemoryMiB == nil {
		return leastMiB
	}
	return max(leastMiB, *card.MemoryMiB/10)
}

// Finding is a verdict with its cause.
type Finding struct {
	Verdict Verdict        `json:"verdict"`
	Why     string         `json:"why"`            // worded like gpu.Device.Fault
	Code    startcode.Code `json:"code,omitempty"` // with which a dead card's task ends
}

// Findings has the cards that readings have shown to be dead or occupied. A reading that fails changes nothing.
// The zero value keeps them in memory only. It is safe for concurrent use.
type Findings struct {
	file string
	log  *slog.Logger

	mu     sync.Mutex
	stored findingsFile
	trends map[string]*trend
}

// findingsFile outlasts the probe and hostd, because the driver reports a fatal error only once. A reboot resets all cards.
type findingsFile struct {
	BootID string             `json:"boot_id"`
	Cards  map[string]Finding `json:"cards"`
}

// trend says since when all readings of a card have agreed. A zero time means that the last one didn't.
type trend struct{ answers, busy, free time.Time }

// Load reads the findings of this boot from a file, and keeps later ones there.
func (f *Findings) Load(file, bootID string, log *slog.Logger) {
	f.file, f.log, f.stored = file, log, findingsFile{BootID: bootID}
	stored, err := statefile.Read[findingsFile](file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("the GPUs' verdicts can't be read", "error", err)
	}
	if err == nil && stored.BootID == bootID {
		f.stored = *stored
	}
}

// Of returns what is known against a card.
func (f *Findings) Of(uuid string) Finding {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stored.Cards[uuid]
}

// Observe takes any reading of a card.
func (f *Findings) Observe(r *gpu.Reading) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before, trend := f.stored.Cards[r.UUID], f.trendOf(r.UUID)
	switch {
	// A failed reading says nothing about the card: otherwise a broken probe would end every task. A crashed card stays dead
	// until a reboot, because the driver reports the crash only once, and later readings look good.
	case r.Error != "", before.Code == startcode.GPUCrashed:
	case r.Broken != "":
		f.set(r.UUID, Finding{Dead, r.Broken, startcode.GPUCrashed})
	case r.Lost:
		trend.answers = time.Time{}
		f.set(r.UUID, Finding{Dead, "has stopped answering: reboot; if that recurs, see the card's power and slot", startcode.GPULost})
	case before.Verdict == Dead && age(&trend.answers) >= clearAfter:
		f.set(r.UUID, Finding{})
	}
}

// ObserveIdle takes a reading of a card on which nothing of Joule's runs. It reports whether the card has too much memory in use.
func (f *Findings) ObserveIdle(r *gpu.Reading, card *gpu.Device) (isBusy bool) {
	f.Observe(r)
	f.mu.Lock()
	defer f.mu.Unlock()
	before, trend := f.stored.Cards[r.UUID], f.trendOf(r.UUID)
	if r.MemoryUsedMiB == nil || before.Verdict == Dead {
		return false
	}
	if *r.MemoryUsedMiB <= OwnersShareMiB(card) {
		trend.busy = time.Time{}
		if age(&trend.free) >= clearAfter {
			f.set(r.UUID, Finding{})
		}
		return false
	}
	trend.free = time.Time{}
	if age(&trend.busy) >= ReleaseWait {
		why := fmt.Sprintf("is in its owner's use: it is sold again once programs have held at most %d MiB of it for a minute", OwnersShareMiB(card))
		f.set(r.UUID, Finding{Verdict: Occupied, Why: why})
	}
	return true
}

// age returns for how long a trend has lasted, and begins it if it is new.
func age(since *time.Time) time.Duration {
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since)
}

func (f *Findings) trendOf(uuid string) *trend {
	if f.trends == nil {
		f.trends = map[string]*trend{}
	}
	if f.trends[uuid] == nil {
		f.trends[uuid] = &trend{}
	}
	return f.trends[uuid]
}

func (f *Findings) set(uuid string, found Finding) {
	if f.stored.Cards[uuid] == found {
		return
	}
	if f.stored.Cards == nil {
		f.stored.Cards = map[string]Finding{}
	}
	f.stored.Cards[uuid] = found
	if f.file == "" {
		return
	}
	f.log.Warn("a GPU's verdict has changed", "uuid", uuid, "verdict", found.Verdict, "why", found.Why)
	if err := statefile.Put(f.file, &f.stored); err != nil { // no fsync: only this boot reads it
		f.log.Error("the GPUs' verdicts can't be stored", "error", err)
	}
}
