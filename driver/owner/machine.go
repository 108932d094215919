package owner

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/driver/cgroup"
)

// Machine is what there is to sell.
type Machine struct {
	Cores     []int // threads of one physical core are neighbours, so that the owner keeps whole ones
	MHz       int   // of all cores together, as Nomad 1.6 estimates it
	MemoryMiB int64
}

const (
	cpuDir     = "/sys/devices/system/cpu/"
	unknownMHz = 1000 // what Nomad assumes for a whole machine that doesn't tell its speed
)

var (
	memTotal = regexp.MustCompile(`(?m)^MemTotal:\s*(\d+) kB`)
	cpuMHz   = regexp.MustCompile(`(?m)^cpu MHz\s*:\s*(\d+)`)
)

// ReadMachine reads /proc and /sys below root, which is "" for this machine.
func ReadMachine(root string) (*Machine, error) {
	read := func(path string) string {
		b, _ := os.ReadFile(root + path) // most are optional, and the others fail to parse
		return strings.TrimSpace(string(b))
	}
	online, err := cgroup.ParseCores(read(cpuDir + "online"))
	if err != nil {
		return nil, fmt.Errorf("%sonline: %w", cpuDir, err)
	}
	m := &Machine{MemoryMiB: largest(memTotal, read("/proc/meminfo")) >> 10}
	if m.MemoryMiB == 0 {
		return nil, fmt.Errorf("%s/proc/meminfo has no MemTotal", root)
	}
	fastest := 0
	for _, core := range online {
		dir := cpuDir + "cpu" + strconv.Itoa(core)
		kHz, _ := strconv.Atoi(read(dir + "/cpufreq/cpuinfo_max_freq"))
		fastest = max(fastest, kHz/1000)
		siblings, _ := cgroup.ParseCores(read(dir + "/topology/thread_siblings_list"))
		for _, c := range append(siblings, core) {
			if slices.Contains(online, c) && !slices.Contains(m.Cores, c) {
				m.Cores = append(m.Cores, c)
			}
		}
	}
	if fastest == 0 {
		fastest = int(largest(cpuMHz, read("/proc/cpuinfo")))
	}
	m.MHz = cmp.Or(fastest*len(online), unknownMHz)
	return m, nil
}

// largest returns the largest number that pattern captures in text, or 0.
func largest(pattern *regexp.Regexp, text string) (most int64) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		n, _ := strconv.ParseInt(match[1], 10, 64)
		most = max(most, n)
	}
	return most
}
