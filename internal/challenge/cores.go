package challenge

import (
	"encoding/binary"
	"time"
)

const (
	// unitSteps of a chain take UnitTime on the reference core, by definition.
	unitSteps = 2_500_000
	// UnitTime is how long the reference core needs for one unit of work.
	UnitTime = 10 * time.Millisecond

	tableWords = 4096 // 32 KiB, so that it stays in the first cache
)

// Chains is a CPU challenge. Each step reads a table at an index that depends on the step before,
// so a chain can use only one core.
type Chains struct {
	seed  Seed
	units int // per segment
	table [tableWords]uint64
}

// NewChains returns the challenge whose segments have so many units of work.
func NewChains(seed Seed, units int) *Chains {
	c := &Chains{seed: seed, units: units}
	x := seed.start('t', 0, 0, 0)
	for i := range c.table {
		x = mix(x + uint64(i))
		c.table[i] = x
	}
	return c
}

func (c *Chains) segment(chain, index int, previous uint32) uint32 {
	x := c.seed.start('c', uint32(chain), uint32(index), previous)
	for step := range uint64(c.units * unitSteps) {
		x = mix(x + c.table[x%tableWords] + step)
	}
	return uint32(x >> 32)
}

// Run computes a chain for as long as more returns true for the number of finished segments.
func (c *Chains) Run(chain int, more func(done int) bool) (answer []byte) {
	var end uint32
	for index := 0; more(index); index++ {
		end = c.segment(chain, index, end)
		answer = binary.LittleEndian.AppendUint32(answer, end)
	}
	return answer
}

// CheckAll repeats every segment of the first chain. A spot check would not notice a chain that
// was cut into a few pieces for several cores, and that would overstate one core's speed.
func (c *Chains) CheckAll(answer []byte) bool {
	for index := range len(answer) / EndBytes {
		if c.segment(0, index, endOf(answer, index-1)) != endOf(answer, index) {
			return false
		}
	}
	return true
}

// CheckSome repeats Samples segments. random returns a number below its argument.
func (c *Chains) CheckSome(answers [][]byte, random func(int) int) bool {
	total := Segments(answers)
	for range min(Samples, Samples*total) {
		chain, index := 0, random(total)
		for index >= len(answers[chain])/EndBytes {
			index -= len(answers[chain]) / EndBytes
			chain++
		}
		if c.segment(chain, index, endOf(answers[chain], index-1)) != endOf(answers[chain], index) {
			return false
		}
	}
	return true
}

// Segments counts the segments of all chains.
func Segments(answers [][]byte) (n int) {
	for _, answer := range answers {
		n += len(answer) / EndBytes
	}
	return n
}
