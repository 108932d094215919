package challenge

import "encoding/binary"

// A host fills its memory with blocks that are slow to make. Then a second seed starts a walk
// whose every visit depends on the last. With all blocks in memory, the walk takes milliseconds.
// A host that must make blocks again, or read them from a disk, needs many seconds.
const (
	// BlockBytes is the size of a block.
	BlockBytes = 256 << 10
	// BlocksPerMiB converts between blocks and memory.
	BlocksPerMiB = 1 << 20 / BlockBytes
	// WalkSegments is the length of a walk's answer.
	WalkSegments = 8192

	blockWords    = BlockBytes / wordBytes
	wordBytes     = 8
	segmentVisits = 8
)

func word(block []byte, i uint64) uint64 { return binary.LittleEndian.Uint64(block[i*wordBytes:]) }

// FillBlock writes block number index. Each word depends on two earlier ones that it picks at random,
// so keeping a part of a block doesn't help to make the rest.
func FillBlock(seed Seed, index int, block []byte) {
	x := seed.start('b', uint32(index), 0, 0)
	binary.LittleEndian.PutUint64(block, x)
	for i := uint64(1); i < blockWords; i++ {
		x = mix(x + word(block, (x>>32)*i>>32) + i)
		x = mix(x + word(block, (x>>32)*i>>32))
		binary.LittleEndian.PutUint64(block[i*wordBytes:], x)
	}
}

// Walk is the timed part of a memory challenge.
type Walk struct {
	Seed   Seed
	Blocks int
}

func (w Walk) segment(index int, previous uint32, block func(int) []byte) uint32 {
	x := w.Seed.start('w', uint32(index), previous, 0)
	for range segmentVisits {
		visited := block(int((x >> 32) * uint64(w.Blocks) >> 32))
		x = mix(x + word(visited, x%blockWords))
	}
	return uint32(x >> 32)
}

// Run walks through the blocks, which block returns by their numbers.
func (w Walk) Run(block func(int) []byte) (answer []byte) {
	var end uint32
	for index := range WalkSegments {
		end = w.segment(index, end, block)
		answer = binary.LittleEndian.AppendUint32(answer, end)
	}
	return answer
}

// CheckSome repeats Samples segments, with blocks that it makes from the fill's seed.
func (w Walk) CheckSome(fill Seed, answer []byte, random func(int) int) bool {
	if len(answer) != WalkSegments*EndBytes {
		return false
	}
	scratch := make([]byte, BlockBytes)
	block := func(index int) []byte {
		FillBlock(fill, index, scratch)
		return scratch
	}
	for range Samples {
		index := random(WalkSegments)
		if w.segment(index, endOf(answer, index-1), block) != endOf(answer, index) {
			return false
		}
	}
	return true
}
