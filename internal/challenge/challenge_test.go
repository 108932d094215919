package challenge

import (
	"crypto/sha256"
	"fmt"
	"testing"
)

// Hosts and servers of different versions must agree, so these values never change.
func TestKnownAnswers(t *testing.T) {
	chain := NewChains(Seed{1}, 1).Run(3, func(done int) bool { return done < 2 })
	if got, want := fmt.Sprintf("%x", chain), "8225c3d8b9189172"; got != want {
		t.Errorf("the chain ends in %s, want %s", got, want)
	}
	blocks := make([][]byte, 4)
	for i := range blocks {
		blocks[i] = make([]byte, BlockBytes)
		FillBlock(Seed{2}, i, blocks[i])
	}
	walk := Walk{Seed: Seed{3}, Blocks: len(blocks)}.Run(func(i int) []byte { return blocks[i] })
	if got, want := fmt.Sprintf("%.8x", sha256.Sum256(walk)), "6729bfe200b0e1c1"; got != want {
		t.Errorf("the walk's hash is %s, want %s", got, want)
	}
}

// BenchmarkWalk compares a visit to a block that is in memory with one to a block that must be made again.
func BenchmarkWalk(b *testing.B) {
	block := make([]byte, BlockBytes)
	b.Run("kept", func(b *testing.B) {
		for b.Loop() {
			Walk{Blocks: 1}.segment(0, 0, func(int) []byte { return block })
		}
	})
	b.Run("made again", func(b *testing.B) {
		for b.Loop() {
			Walk{Blocks: 1}.segment(0, 0, func(i int) []byte {
				FillBlock(Seed{}, i, block)
				return block
			})
		}
	})
}
