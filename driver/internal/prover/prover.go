// Package prover does the work of the servers' challenges on a host.
package prover

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/challenge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Limits on what a server may ask.
const (
	chainsMax   = 1024
	unitsMax    = 64
	durationMax = 2 * time.Minute
)

// Prover answers the steps of one exam. Close it afterwards.
type Prover struct {
	Cores   []int       // that the host sells; nil: all
	MayGoOn func() bool // false ends the work early

	memory []byte // mapped
	blocks int    // that are filled
}

// Knows reports whether this version can answer a kind of step.
func Knows(kind joulev1.ChallengeKind) bool {
	return kind >= joulev1.ChallengeKind_CHALLENGE_KIND_CHAINS && kind <= joulev1.ChallengeKind_CHALLENGE_KIND_WALK
}

// Answer does one step.
func (p *Prover) Answer(step *joulev1.ChallengeResponse) (*joulev1.ChallengeReport, error) {
	if len(step.Seed) != len(challenge.Seed{}) || step.Chains > chainsMax || step.Units > unitsMax {
		return nil, fmt.Errorf("a challenge has a seed of %d bytes, %d chains and %d units", len(step.Seed), step.Chains, step.Units)
	}
	seed := challenge.Seed(step.Seed)
	end := time.Now().Add(min(time.Duration(step.DurationMs)*time.Millisecond, durationMax))
	report := &joulev1.ChallengeReport{Seed: step.Seed}
	switch step.Kind {
	case joulev1.ChallengeKind_CHALLENGE_KIND_CHAINS:
		chains := challenge.NewChains(seed, max(int(step.Units), 1))
		report.Answers = make([][]byte, step.Chains)
		p.inParallel(int(step.Chains), func(i int) {
			report.Answers[i] = chains.Run(i, func(done int) bool { return done < int(step.MaxSegments) && time.Now().Before(end) && p.MayGoOn() })
		})
	case joulev1.ChallengeKind_CHALLENGE_KIND_FILL:
		if err := p.fill(seed, int(step.Blocks), end); err != nil {
			return nil, err
		}
		report.Blocks = uint32(p.blocks)
	default:
		if p.blocks == 0 {
			return nil, errors.New("a walk was asked for before a fill")
		}
		report.Answers = [][]byte{challenge.Walk{Seed: seed, Blocks: p.blocks}.Run(p.block)}
	}
	return report, nil
}

// inParallel runs work on n threads, which keep to the cores that are sold.
func (p *Prover) inParallel(n int, work func(i int)) {
	var sold unix.CPUSet
	for _, core := range p.Cores {
		sold.Set(core)
	}
	var workers sync.WaitGroup
	for i := range n {
		workers.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			var before unix.CPUSet
			if len(p.Cores) > 0 && unix.SchedGetaffinity(0, &before) == nil && unix.SchedSetaffinity(0, &sold) == nil {
				defer func() { _ = unix.SchedSetaffinity(0, &before) }() // it was allowed a moment ago
			}
			work(i)
		})
	}
	workers.Wait()
}
