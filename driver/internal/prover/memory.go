package prover

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/challenge"
)

// blocksPerThread is how many blocks each thread fills between two looks at the machine's free memory.
const blocksPerThread = 64

// fill fills up to want blocks. It stops when the time is over, or when memory runs short.
func (p *Prover) fill(seed challenge.Seed, want int, end time.Time) (err error) {
	p.Close()
	want = min(want, int(spareBytes()/challenge.BlockBytes))
	if want <= 0 {
		return nil
	}
	p.memory, err = unix.Mmap(-1, 0, want*challenge.BlockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err != nil {
		return fmt.Errorf("map %d MiB for a challenge: %w", want/challenge.BlocksPerMiB, err)
	}
	threads := cmp.Or(len(p.Cores), runtime.NumCPU())
	for p.blocks < want && time.Now().Before(end) && p.MayGoOn() {
		n := min(want-p.blocks, threads*blocksPerThread, int(spareBytes()/challenge.BlockBytes))
		if n <= 0 {
			break
		}
		p.inParallel(threads, func(thread int) {
			for i := p.blocks + thread; i < p.blocks+n; i += threads {
				challenge.FillBlock(seed, i, p.block(i))
			}
		})
		p.blocks += n
	}
	return nil
}

func (p *Prover) block(i int) []byte { return p.memory[i*challenge.BlockBytes:][:challenge.BlockBytes] }

// Close gives the memory back.
func (p *Prover) Close() {
	if p.memory != nil {
		_ = unix.Munmap(p.memory) // it fails only for memory that isn't mapped
	}
	p.memory, p.blocks = nil, 0
}

var meminfoLine = regexp.MustCompile(`(?m)^(MemTotal|MemAvailable):\s*(\d+) kB`)

// containerMemory names the limit and the usage of the container that hostd may run in, for cgroups v2 and v1.
var containerMemory = [][2]string{
	{"/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory.current"},
	{"/sys/fs/cgroup/memory/memory.limit_in_bytes", "/sys/fs/cgroup/memory/memory.usage_in_bytes"},
}

// spareBytes returns the memory that a challenge may still take. It leaves the machine a tenth of
// its memory, and at least 512 MiB, so that the kernel kills nobody's program. Unknown memory isn't spare.
func spareBytes() int64 {
	meminfo, _ := os.ReadFile("/proc/meminfo")
	size := map[string]int64{}
	for _, match := range meminfoLine.FindAllSubmatch(meminfo, -1) {
		kiB, _ := strconv.ParseInt(string(match[2]), 10, 64)
		size[string(match[1])] = kiB << 10
	}
	total, available := size["MemTotal"], size["MemAvailable"]
	for _, files := range containerMemory {
		if limit := numberIn(files[0]); limit > 0 && limit < total {
			total, available = limit, min(available, limit-numberIn(files[1]))
		}
	}
	return available - max(total/10, 512<<20)
}

// numberIn returns 0 for a file that is missing, or that says "max".
func numberIn(file string) int64 {
	text, _ := os.ReadFile(file)
	n, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return n
}
