package command_test

import (
	"flag"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

var sweepSeeds = flag.Int("sweep-seeds", 2, "the number of random sweeps")

// sweepModel has commands that share --checkpoint and --out. Each writes one checkpoint file and appends to one log,
// both under its own name. A file grows by a byte each second, so its size says when it was written.
type sweepModel struct {
	*sweep
	now        int64                // in seconds
	live       map[string]*modelRun // submitted, and not yet fetched
	newest     map[string]int64     // each command's last write that was fetched
	unfinished map[string]bool
}

type modelRun struct {
	files     map[string]int64
	endedAt   int64
	hasFailed bool
	hasWorked bool
}

func grownFile(second int64, name string) volume.Entry {
	file, size := fileFrom(second, name), uint32(second)
	place := volume.Range{Pack: volume.Object{Upload: 1, Size: size}, Length: size}
	file.Pieces = []volume.Piece{{Hash: blake3.Sum256(make([]byte, size)), Range: place, Size: size}}
	return file
}

// fileTimes returns the seconds of the files in dir, with a prefix before their names.
func fileTimes(dir, prefix string) map[string]int64 {
	times := map[string]int64{}
	for _, name := range testkit.Must(fs.Glob(os.DirFS(dir), "[a-z]")) {
		times[prefix+name] = testkit.Must(os.Stat(dir + "/" + name)).Size()
	}
	return times
}

// step takes a command's run to its next state. If it ends, it succeeds (+), fails (-), or fails before it writes (0).
func (m *sweepModel) step(name, outcome string) {
	m.now += 10
	switch run := m.live[name]; {
	case run == nil:
		m.start(name)
	case run.endedAt == 0:
		run.endedAt, run.hasFailed, run.hasWorked = m.now, outcome != "+", outcome != "0"
		if run.hasWorked {
			run.files["checkpoint/"+name], run.files["out/"+name] = m.now, m.now
		}
		m.Logf("%s ends: %+v", name, *run)
	default:
		m.fetch(name, run)
	}
}

func (m *sweepModel) start(name string) {
	m.submit(name)
	files := fileTimes("state", "checkpoint/")
	maps.Copy(files, fileTimes(m.given, "out/"))
	m.Logf("%s starts with %v", name, files)
	if m.unfinished[name] && files["out/"+name] != m.newest[name] {
		m.Fatalf("it lacks its log of second %d", m.newest[name])
	}
	m.live[name] = &modelRun{files: files}
}

func (m *sweepModel) fetch(name string, run *modelRun) {
	m.Logf("%s is fetched", name)
	delete(m.live, name)
	if run.hasWorked {
		m.newest[name], m.unfinished[name] = run.endedAt, run.hasFailed
	}
	var files []volume.Entry
	for file, second := range run.files {
		files = append(files, grownFile(second, file))
	}
	if run.hasFailed {
		name = strings.ToUpper(name)
	}
	m.server.savedAt = time.Unix(run.endedAt, 0).Add(time.Minute) // wait subtracts the minute
	m.wait(name, files...)
	for _, dir := range []string{"state", "results"} {
		if got := fileTimes(dir, ""); !maps.Equal(got, m.newest) {
			m.Fatalf("%s has %v, want %v", dir, got, m.newest)
		}
	}
}

func newSweepModel(t *testing.T) *sweepModel {
	return &sweepModel{sweep: newSweep(t), live: map[string]*modelRun{}, newest: map[string]int64{}, unfinished: map[string]bool{}}
}

func TestR3_RandomSweepsKeepTheirNewestFiles(t *testing.T) {
	testkit.Slow(t)
	for seed := range *sweepSeeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			m, random := newSweepModel(t), rand.New(rand.NewPCG(uint64(seed), 0))
			names := []string{"a", "b", "c"}[:2+seed%2]
			outcomes := []string{"+", "0", "-", "-"}
			for range 40 {
				m.step(names[random.IntN(len(names))], outcomes[random.IntN(len(outcomes))])
			}
		})
	}
}

// Each run has three steps: it is submitted, ends, and is fetched.
func TestR3_SweepsKeepTheirNewestFiles(t *testing.T) {
	for name, steps := range map[string]string{
		"a run fails before its first checkpoint": "a b a- b0 b a a",
		"a resumed run carries an outdated log":   "b b- b a b b+ a- b a a a+ a",
		"a run carries an inherited log":          "a a- a b b+ b a b a+ b+ a b",
		"all of a run's files are outdated":       "a a+ a a b a- b0 a b a",
		"a run's newest result is another's":      "a b b- a- a b b b0 b a a+ a b",
		"the hosts' clocks are behind":            "a a- a b b0 b a b b- a- b a b",
	} {
		t.Run(name, func(t *testing.T) {
			m := newSweepModel(t)
			for step := range strings.FieldsSeq(steps) {
				m.step(step[:1], step[1:])
			}
		})
	}
}
