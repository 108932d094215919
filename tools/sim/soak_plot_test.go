package sim

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// curves are the columns of a sample. Disk is the first server's, the rest is of all three.
var curves = [...]struct {
	name string
	flat bool // the soak fails if it grows
}{
	{"heap MB", true}, {"goroutines", true}, {"open files", true},
	{"journal on disk MB", true}, {"Raft log MB", true}, {"snapshots MB", false},
	{"indexes MB", false}, {"archive MB", false}, {"files in the journal", false}, {"receipts.db MB", false},
}

type sample [len(curves)]float64

// usage returns the number and size of the files that match a pattern.
func usage(pattern string) (files, mb float64) {
	paths, _ := filepath.Glob(pattern)
	for _, path := range paths {
		if info, err := os.Lstat(path); err == nil {
			files, mb = files+1, mb+float64(info.Size())/1e6
		}
	}
	return files, mb
}

func (s *soak) measure() {
	first := s.servers[0]
	simulated := func(dirs ...string) (mb float64) {
		for _, dir := range dirs {
			for _, path := range first.disk.Paths(dir) {
				mb += float64(len(first.disk.Content(path))) / 1e6
			}
		}
		return mb
	}
	snapshots, err := first.disk.VFS().ListDirs(snapDir)
	for i, name := range snapshots {
		snapshots[i] = filepath.Join(snapDir, name)
	}
	n, _ := first.live()
	_, sumsErr := n.Journal().Sums(s.t.Context(), []ledger.LeaseID{1}, 0) // the oldest lease must stay readable
	s.must(err, sumsErr)

	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&memory)
	for _, server := range s.servers {
		memory.HeapAlloc -= uint64(server.disk.Memory())
	}
	open, _ := usage("/proc/self/fd/*")
	files, all := usage(s.journalDir(first) + "/*")
	_, blocks := usage(s.journalDir(first) + "/*.jl")
	_, reports := usage(s.dataDir(first) + "/reports.db")
	_, receipts := usage(s.dataDir(first) + "/receipts.db")
	_, archive := usage(s.archive.Path + "/*")
	s.samples = append(s.samples, sample{float64(memory.HeapAlloc) / 1e6, float64(runtime.NumGoroutine()), open,
		blocks, simulated(logDir), simulated(snapshots...), all - blocks + reports, archive, files, receipts})
}

// profileHeap shows what is behind the heap's curve.
func (s *soak) profileHeap() {
	var profile bytes.Buffer
	runtime.GC()
	s.must(pprof.WriteHeapProfile(&profile), os.WriteFile(filepath.Join(*soakOut, "heap.pprof"), profile.Bytes(), 0o644))
}

func quantile(values []float64, q float64) float64 {
	return slices.Sorted(slices.Values(values))[int(q*float64(len(values)-1))]
}

// publish writes the samples, and compares the last quarter with the second:
// in the first, leases are young and nothing has moved yet.
func (s *soak) publish() {
	const growthMax = 1.25
	count := len(s.samples)
	days := float64(time.Duration(count)*soakRound) / float64(day)
	rows := []string{"day"}
	for i := range count {
		rows = append(rows, fmt.Sprint(days*float64(i+1)/float64(count)))
	}
	s.t.Logf("%-28s %12s %12s %18s", "median of the", "2nd quarter", "4th quarter", "each day and task")
	for c, curve := range curves {
		var values []float64
		rows[0] += "," + curve.name
		for i, one := range s.samples {
			values = append(values, one[c])
			rows[i+1] += fmt.Sprintf(",%.3f", one[c])
		}
		if count < 4 {
			continue
		}
		early, late := quantile(values[count/4:count/2], 0.5), quantile(values[count*3/4:], 0.5)
		s.t.Logf("%-28s %12.2f %12.2f %+18.3f", curve.name, early, late, (late-early)/(days/2)/float64(*soakTasks))
		if curve.flat && days >= 20 && late > early*growthMax {
			s.t.Errorf("%s has grown by more than a quarter", curve.name)
		}
	}
	s.must(os.WriteFile(filepath.Join(*soakOut, "soak.csv"), []byte(strings.Join(rows, "\n")+"\n"), 0o644))
}
