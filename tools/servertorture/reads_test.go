package servertorture

import (
	"testing"

	"github.com/anishathalye/porcupine"
)

func TestWhatADefaultReadMayMiss(t *testing.T) {
	var r reigns
	r.note([]uint64{1, 1, 1}, 1, 2)
	r.note([]uint64{0, 1, 1}, 30, 31) // the leader is paused
	r.note([]uint64{0, 2, 2}, 40, 41)
	r.note([]uint64{1, 2, 2}, 60, 61)
	r.note([]uint64{2, 2, 2}, 80, 81)
	r.note([]uint64{2, 2, 2}, 100, 101)
	for name, c := range map[string]struct {
		kind        byte
		at, balance int64
		want        porcupine.CheckResult
	}{
		"it is fresh":                      {'l', 70, 3, porcupine.Ok},
		"it misses a successor's command":  {'l', 70, 1, porcupine.Ok},
		"a consistent read does":           {'r', 70, 1, porcupine.Illegal},
		"it does after all know the term":  {'l', 90, 1, porcupine.Illegal},
		"it misses its leader's command":   {'l', 70, 0, porcupine.Illegal},
		"it does without an election":      {'l', 20, 0, porcupine.Illegal},
		"it sees a balance that never was": {'l', 70, 2, porcupine.Illegal},
	} {
		got, _ := r.check([]porcupine.Operation{
			{Input: input{'d', 1}, Output: output{}, Call: 10, Return: 11},
			{Input: input{'d', 2}, Output: output{}, Call: 50, Return: 51},
			{Input: input{kind: c.kind}, Output: output{balance: c.balance}, Call: c.at, Return: c.at + 1}})
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
