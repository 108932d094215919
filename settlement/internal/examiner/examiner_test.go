package examiner

import (
	"context"
	"crypto/rand"
	"log/slog"
	mathrand "math/rand/v2"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/challenge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// world is a ledger with one host, an examiner, and their clock.
type world struct {
	*testing.T
	l   *ledger.Ledger
	e   *Examiner
	now time.Time
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	fn(w.l)
	return nil
}

func (w *world) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	return w.l.Apply(ledger.Time(w.now.UnixMilli()), &env), nil
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, l: ledger.New(), now: time.Unix(1e9, 0)}
	w.e = New(24*time.Hour, w, slog.New(slog.DiscardHandler))
	w.e.now = func() time.Time { return w.now }
	for _, cmd := range []ledger.Command{&ledger.CreateSupplier{Name: "s"}, &ledger.EnrollHost{Name: "h", Supplier: "s", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}}} {
		if err := w.e.submit(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// machine answers challenges in the world's time. It is slow, so that the test is quick.
type machine struct {
	cores, memoryMiB    uint32 // that it has
	claims              uint32 // so many times as much
	segments            int    // per core and challenge
	makesUp, makesAgain bool   // how it deals with what it lacks; else it answers honestly

	fill challenge.Seed
	held [][]byte
}

const walkOfRemadeBlocks = 30 * time.Second // BenchmarkWalk

func (m *machine) answer(step *joulev1.ChallengeResponse) (*joulev1.ChallengeReport, time.Duration) {
	seed, report := challenge.Seed(step.Seed), &joulev1.ChallengeReport{Seed: step.Seed}
	switch step.Kind {
	case joulev1.ChallengeKind_CHALLENGE_KIND_CHAINS:
		chains := challenge.NewChains(seed, int(step.Units))
		report.Answers = make([][]byte, step.Chains)
		for i := range report.Answers {
			if i < int(m.cores) {
				report.Answers[i] = chains.Run(i, func(done int) bool { return done < m.segments })
			} else if m.makesUp {
				report.Answers[i] = make([]byte, m.segments*challenge.EndBytes)
			}
		}
		return report, chainTime
	case joulev1.ChallengeKind_CHALLENGE_KIND_FILL:
		m.fill, m.held = seed, make([][]byte, m.memoryMiB*challenge.BlocksPerMiB)
		if m.makesUp || m.makesAgain {
			m.held = make([][]byte, step.Blocks)
		}
		report.Blocks = uint32(len(m.held))
		return report, 20 * time.Second
	}
	for i := range m.held {
		m.held[i] = make([]byte, challenge.BlockBytes)
		if m.makesAgain || i < int(m.memoryMiB*challenge.BlocksPerMiB) {
			challenge.FillBlock(m.fill, i, m.held[i])
		}
	}
	report.Answers = [][]byte{challenge.Walk{Seed: seed, Blocks: len(m.held)}.Run(func(i int) []byte { return m.held[i] })}
	if m.makesAgain {
		return report, walkOfRemadeBlocks
	}
	return report, 100 * time.Millisecond
}

// ask lets the machine ask for a challenge, and answer it. It returns how long that took, and when to ask again.
func (w *world) ask(m *machine) (worked, wait time.Duration) {
	host, _ := w.l.Host("h")
	report := &joulev1.ChallengeReport{Idle: true, Cores: m.claims * m.cores, MemoryMib: m.claims * m.memoryMiB}
	for {
		step, err := w.e.Step(w.Context(), &host, report, w.now)
		if err != nil {
			w.Fatal(err)
		}
		if len(step.Seed) == 0 {
			return worked, time.Duration(step.DurationMs) * time.Millisecond
		}
		var took time.Duration
		report, took = m.answer(step)
		w.now, worked = w.now.Add(took), worked+took
	}
}

func TestH1_AHostThatClaimsFourTimesIsCapped(t *testing.T) {
	for name, m := range map[string]*machine{
		"honest answers":    {cores: 2, memoryMiB: 2, claims: 4, segments: 3},
		"made-up answers":   {cores: 2, memoryMiB: 2, claims: 4, segments: 3, makesUp: true},
		"blocks made again": {cores: 2, memoryMiB: 2, claims: 4, segments: 3, makesAgain: true},
	} {
		w := newWorld(t)
		w.ask(m)
		record, _ := w.l.HostRecord(1)
		milliCores, _ := record.Cap()
		missed := record.Faults > 0
		if milliCores > 2*1000*m.cores || missed != (m.makesUp || m.makesAgain) || !missed && record.MemoryMiB != m.memoryMiB {
			t.Errorf("%s: got %+v", name, record)
		}
	}
}

// Each of 16 samples catches three quarters of made-up work with a probability of 3/4.
func TestSpotChecksCatchMadeUpWork(t *testing.T) {
	random := mathrand.New(mathrand.NewPCG(1, 2))
	chains := challenge.NewChains(challenge.Seed{1}, 0) // no steps, so that a hundred checks are quick
	answers := make([][]byte, 8)
	for i := range answers {
		answers[i] = chains.Run(i, func(done int) bool { return done < 100 })
	}
	if !chains.CheckSome(answers, random.IntN) {
		t.Fatal("an honest answer was refused")
	}
	for i := 2; i < len(answers); i++ {
		rand.Read(answers[i])
	}
	m := &machine{memoryMiB: 1, makesUp: true}
	m.answer(&joulev1.ChallengeResponse{Kind: joulev1.ChallengeKind_CHALLENGE_KIND_FILL, Seed: make([]byte, 32), Blocks: 4 * challenge.BlocksPerMiB})
	walked, _ := m.answer(&joulev1.ChallengeResponse{Kind: joulev1.ChallengeKind_CHALLENGE_KIND_WALK, Seed: make([]byte, 32)})
	for i := range 100 {
		if chains.CheckSome(answers, random.IntN) || (challenge.Walk{Blocks: len(m.held)}).CheckSome(m.fill, walked.Answers[0], random.IntN) {
			t.Errorf("check %d has passed a host with a quarter of what it claims", i)
		}
	}
}

// The host that claims too much is always due, and so gets the most challenges.
func TestChallengesTakeUnderAThousandthOfTheTime(t *testing.T) {
	if testing.Short() {
		t.Skip("computes real challenges for 10 s")
	}
	for _, claims := range []uint32{1, 4} {
		w, m := newWorld(t), &machine{cores: 1, memoryMiB: 1, claims: claims, segments: 1}
		const span = 3 * 24 * time.Hour
		var total time.Duration
		exams := 0
		for end := w.now.Add(span); w.now.Before(end); {
			worked, wait := w.ask(m)
			total, exams = total+worked, exams+min(int(worked), 1)
			w.now = w.now.Add(wait)
		}
		if total > span/1000 || exams < 2 {
			t.Errorf("claiming %d times its size, a host had %d exams in %s, which took %s", claims, exams, span, total)
		}
	}
}

func TestAnAnswerCountsOnce(t *testing.T) {
	w, m := newWorld(t), &machine{cores: 1, segments: 1}
	host, _ := w.l.Host("h")
	step, _ := w.e.Step(t.Context(), &host, &joulev1.ChallengeReport{Cores: 1}, w.now)
	if len(step.Seed) != 0 {
		t.Error("a busy host was challenged")
	}
	step, _ = w.e.Step(t.Context(), &host, &joulev1.ChallengeReport{Idle: true, Cores: 1}, w.now)
	report, _ := m.answer(step)
	for _, wantNext := range []bool{true, false} {
		if step, _ = w.e.Step(t.Context(), &host, report, w.now); len(step.Seed) > 0 != wantNext {
			t.Errorf("got %v, want another step: %v", step, wantNext)
		}
	}
}
