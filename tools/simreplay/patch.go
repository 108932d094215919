package main

import (
	"fmt"
	"io/fs"
	"strings"
)

// edit changes one place of Go's runtime. In new, OLD stands for the text that it replaces.
type edit struct{ file, old, new string }

// edits are the places at which the runtime of Go 1.27 leaves something to chance or to the real clock.
var edits = []edit{
	// The hash keys of maps, which are chosen once for each process.
	{"rand.go", "globalRand.state.Init(*seed)", "clear(seed[:]); OLD"},
	// The order of each map, and math/rand/v2. They depend on the virtual time and not on earlier
	// calls, because a process's first run makes more maps than later ones, to fill its caches.
	{"rand.go", "\nfunc rand() uint64 {", "OLD if b := getg().bubble; simSeed != 0 && b != nil { return simMix(simSeed ^ uint64(b.now)) }"},
	// The order in which a context cancels its children. They are a map's keys, and their hashes would depend on their addresses.
	{"alg.go", "\tt := tab.Type\n\tif t.Equal == nil {\n\t\t// Check hashability", "\tif simIsContext(tab.Type) { return h }\nOLD"},
	// Which of a select's ready cases runs.
	{"select.go", "cheaprandn(uint32(norder + 1))", "simRandn(uint32(norder + 1))"},
	// The order of timers that are due at the same time.
	{"time.go", "t.rand = cheaprand()", "t.rand = simRandn(1 << 31)"},
	// A mutex changes its policy once a goroutine has waited for a real millisecond.
	{"sema.go", "\nfunc internal_sync_nanotime() int64 {", "OLD if simSeed != 0 { return 1 }"},
	// Preemption of a goroutine that has run, or been in a system call, for too long.
	{"proc.go", "\nfunc retake(now int64) uint32 {", "OLD if simSeed != 0 { return 0 }"},
	// Whether a woken goroutine runs next or last. This varies the order from seed to seed.
	{"proc.go", "\nfunc runqput(pp *p, gp *g, next bool) {", "OLD if simSeed != 0 { next = gp.bubble != nil && simNext()&1 == 0 }"},
	// A goroutine that yields stays out of the global queue, whose turn depends on the process's earlier work.
	{"proc.go", "if preempted && sched.gcwaiting.Load() {", "if simSeed != 0 || preempted && sched.gcwaiting.Load() {"},
}

// seedFile is added to the runtime.
const seedFile = `package runtime

import "internal/stringslite"

var simSeed, simState uint64

// SimSeed lets a seed decide what happens in a synctest bubble, and ends preemption. 0 undoes it.
func SimSeed(seed uint64) { simSeed, simState = seed, seed }

//go:nosplit
func simMix(z uint64) uint64 {
	z = (z ^ z>>32) * 0x9fb21c651e98df25
	z = (z ^ z>>29) * 0x9fb21c651e98df25
	return z ^ z>>32
}

func simIsContext(t *_type) bool { return stringslite.HasPrefix(toRType(t).string(), "*context.") }

func simNext() uint64 {
	simState += 0x9e3779b97f4a7c15
	return simMix(simState)
}

func simRandn(n uint32) uint32 {
	if simSeed == 0 || getg().bubble == nil {
		return cheaprandn(n)
	}
	return uint32(simNext() % uint64(n))
}
`

// patchRuntime returns the runtime's changed and added files, by name.
func patchRuntime(source fs.FS) (map[string]string, error) {
	files := map[string]string{"simseed.go": seedFile}
	for _, e := range edits {
		text, ok := files[e.file]
		if !ok {
			content, err := fs.ReadFile(source, e.file)
			if err != nil {
				return nil, misfit(err)
			}
			text = string(content)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return nil, misfit(fmt.Errorf("runtime/%s has %q %d times, want once", e.file, strings.TrimSpace(e.old), n))
		}
		files[e.file] = strings.Replace(text, e.old, strings.ReplaceAll(e.new, "OLD", e.old), 1)
	}
	return files, nil
}

func misfit(cause error) error {
	return fmt.Errorf("the overlay doesn't fit this Go release: %w.\n"+
		"Set GOTOOLCHAIN to a release of Go 1.27, or adapt tools/simreplay/patch.go. `go test ./tools/sim` works without exact replays", cause)
}
