package examiner

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestH1_ABusyFirstChallengeCostsNoCapacity(t *testing.T) {
	if testing.Short() {
		t.Skip("computes real challenges for 10 s")
	}
	for name, hasTask := range map[string]bool{"idle": false, "with one task": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			busy := &machine{cores: 1, memoryMiB: 2, claims: 8, segments: 25}
			free := &machine{cores: 8, memoryMiB: 16, claims: 1, segments: 25}
			_, wait := w.ask(busy)
			began := w.now
			host, _ := w.l.Host("h")
			record, _ := w.l.HostRecord(host.ID)
			firstCores, firstMemory := record.Cap()
			milliCores, memory := firstCores, firstMemory
			for (milliCores < 8000 || memory < 16) && w.now.Sub(began) < 30*24*time.Hour {
				w.now = w.now.Add(wait)
				if hasTask {
					if _, err := w.e.Step(t.Context(), &host, &joulev1.ChallengeReport{Cores: 8, MemoryMib: 16}, w.now); err != nil {
						t.Fatal(err)
					}
				} else {
					_, wait = w.ask(free)
				}
				record, _ = w.l.HostRecord(host.ID)
				milliCores, memory = record.Cap()
			}
			if took := w.now.Sub(began); took > time.Hour {
				t.Errorf("capped at %d of 8 cores and %d of 16 MiB; after %s: %d cores and %d MiB", firstCores/1000, firstMemory, took.Round(time.Minute), milliCores/1000, memory)
			}
		})
	}
}

// reportBusy lets an hour pass, has the host report a task, and returns its cap in cores.
func (w *world) reportBusy() uint32 {
	w.now = w.now.Add(time.Hour)
	host, _ := w.l.Host("h")
	if _, err := w.e.Step(w.Context(), &host, &joulev1.ChallengeReport{Cores: 8, MemoryMib: 16}, w.now); err != nil {
		w.Fatal(err)
	}
	record, _ := w.l.HostRecord(host.ID)
	milliCores, _ := record.Cap()
	return milliCores / 1000
}

func TestH1_DoubtEnds(t *testing.T) {
	testkit.Slow(t)
	small := machine{cores: 1, memoryMiB: 2, claims: 8, segments: 3}
	forger := small
	forger.makesUp = true
	for name, c := range map[string]struct {
		machine  machine
		exams    int
		required bool
	}{
		"after three low results":       {machine: small, exams: 3},
		"with a wrong answer":           {machine: forger, exams: 1},
		"where measurement is required": {machine: small, exams: 1, required: true},
	} {
		w := newWorld(t)
		if c.required {
			w.e.RequireMeasurement()
		}
		for range c.exams {
			w.now = w.now.Add(48 * time.Hour)
			w.ask(&c.machine)
		}
		if cores := w.reportBusy(); cores != 2 {
			t.Errorf("%s, a host with a task is capped at %d cores, want 2", name, cores)
		}
	}
}

func TestH1_TheNextExamCapsAHostAgain(t *testing.T) {
	testkit.Slow(t)
	w, small := newWorld(t), &machine{cores: 1, memoryMiB: 2, claims: 8, segments: 3}
	for range doubtedExams + 1 {
		w.now = w.now.Add(48 * time.Hour)
		w.ask(small)
		w.reportBusy()
	}
	if cores := w.reportBusy(); cores != 2 {
		t.Errorf("a host that takes a task after each exam is capped at %d cores, want 2", cores)
	}
}
