package examiner

import (
	"crypto/rand"
	mathrand "math/rand/v2"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/challenge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// step is where an exam stands.
type step int

const (
	oneCore step = iota
	allCores
	fill
	walk
	over
)

const (
	chainTime = time.Second
	// fastestSpeed bounds an answer's length, in multiples of the reference speed.
	fastestSpeed = 4
	// chainsPerUnit keeps the answer of many cores within one request: more chains get longer segments.
	chainsPerUnit = 32
	fillTime      = time.Minute
	// walkTimeMax leaves a distant host a second for the network. With a quarter of the blocks in memory, a walk takes over 10 s.
	walkTimeMax = 2 * time.Second

	// What a host is credited with that misses its first challenge.
	leastSpeed     = ledger.ReferenceSpeed / 4
	leastMemoryMiB = 1024
)

// exam is one host's way through the challenges.
type exam struct {
	host      string
	cores     int // as claimed
	memoryMiB uint32
	gpus      []ledger.GPUCard

	step   step
	seed   challenge.Seed
	asked  time.Time
	worked time.Duration // by the host, in all steps

	restOwed  time.Duration // of the rest after the last exam, if this one began early
	hasResult bool
	doubted   bool // see doubt
	missed    bool

	speed    uint32
	fillSeed challenge.Seed
	blocks   int
	wasLate  bool // its first walk; the network may have stalled
}

// ask returns the challenge of the exam's step, and starts the clock.
func (x *exam) ask(now time.Time) *joulev1.ChallengeResponse {
	rand.Read(x.seed[:])
	x.asked = now
	out := &joulev1.ChallengeResponse{Seed: slices.Clone(x.seed[:])}
	switch x.step {
	case oneCore, allCores:
		out.Kind, out.DurationMs = joulev1.ChallengeKind_CHALLENGE_KIND_CHAINS, chainTime.Milliseconds()
		out.Chains, out.Units, out.MaxSegments = uint32(x.chains()), uint32(x.units()), uint32(x.maxSegments())
	case fill:
		out.Kind, out.DurationMs = joulev1.ChallengeKind_CHALLENGE_KIND_FILL, fillTime.Milliseconds()
		out.Blocks = x.memoryMiB * challenge.BlocksPerMiB
	default:
		out.Kind = joulev1.ChallengeKind_CHALLENGE_KIND_WALK
	}
	return out
}

func (x *exam) chains() int {
	if x.step == oneCore {
		return 1
	}
	return x.cores
}

func (x *exam) units() int { return (x.chains() + chainsPerUnit - 1) / chainsPerUnit }

func (x *exam) maxSegments() int { return fastestSpeed * int(chainTime/challenge.UnitTime) / x.units() }

// answer checks the answer to the exam's step, moves on to the next, and returns what to record.
func (x *exam) answer(record *ledger.HostRecord, report *joulev1.ChallengeReport, took time.Duration) []ledger.Command {
	x.worked += min(took, fillTime)
	result := &ledger.RecordMeasurement{Host: x.host, GPUs: x.gpus}
	switch x.step {
	case oneCore, allCores:
		speed, right := x.checkChains(report.Answers, took)
		if !right && record.MeasuredAt == 0 {
			result.Speed, result.Throughput = leastSpeed, leastSpeed
		}
		if !right {
			return x.miss(result, "it gave a wrong answer to a CPU challenge")
		}
		if x.step == oneCore {
			x.speed, x.step = speed, allCores
			return nil
		}
		result.Speed, result.Throughput = x.speed, max(speed, x.speed)
		x.step = over
		if uint64(x.memoryMiB) > uint64(record.MemoryMiB)*5/4 { // else another try could show little more
			x.step = fill
		}
	case fill:
		x.fillSeed, x.blocks, x.step = x.seed, int(min(report.Blocks, x.memoryMiB*challenge.BlocksPerMiB)), walk
		if x.blocks == 0 {
			x.step = over
		}
		return nil
	default:
		if took > walkTimeMax && !x.wasLate {
			x.wasLate = true
			return nil
		}
		w := challenge.Walk{Seed: x.seed, Blocks: x.blocks}
		if took > walkTimeMax || len(report.Answers) != 1 || !w.CheckSome(x.fillSeed, report.Answers[0], mathrand.IntN) {
			result.MemoryMiB = min(leastMemoryMiB, uint32(x.blocks/challenge.BlocksPerMiB))
			return x.miss(result, "its answer to a memory challenge was wrong or late")
		}
		result.MemoryMiB, x.step = uint32(x.blocks/challenge.BlocksPerMiB), over
	}
	return []ledger.Command{result}
}

// miss ends the exam. It lowers the host's rank, and fines nobody.
func (x *exam) miss(result *ledger.RecordMeasurement, why string) []ledger.Command {
	x.step, x.missed = over, true
	return []ledger.Command{result, &ledger.RecordFault{Host: x.host, Weight: ledger.WholeFault, Why: why}}
}

// checkChains returns the speed of all chains together.
func (x *exam) checkChains(answers [][]byte, took time.Duration) (speed uint32, right bool) {
	tooLong := func(answer []byte) bool { return len(answer) > x.maxSegments()*challenge.EndBytes }
	if len(answers) != x.chains() || slices.ContainsFunc(answers, tooLong) {
		return 0, false
	}
	chains := challenge.NewChains(x.seed, x.units())
	if x.step == oneCore {
		right = chains.CheckAll(answers[0])
	} else {
		right = chains.CheckSome(answers, mathrand.IntN)
	}
	work := time.Duration(challenge.Segments(answers)*x.units()) * challenge.UnitTime
	return uint32(max(ledger.ReferenceSpeed*work/max(took, chainTime), 1)), right
}
