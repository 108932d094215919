package bench

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
)

// hashing lists the CPU flags that speed up hashes and signatures, as Linux names them.
var hashing = []string{"sha_ni", "avx2", "avx512f", "adx", "bmi2", "sha2", "sha512", "asimd"}

// machine returns a description of this machine, and the flags of hashing that its CPU has.
func machine() (name string, features []string) {
	model := runtime.GOARCH
	if b, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		model = cmp.Or(cpuinfo(string(b), "model name"), model)
		has := strings.Fields(cpuinfo(string(b), "flags") + cpuinfo(string(b), "Features"))
		features = slices.DeleteFunc(slices.Clone(hashing), func(f string) bool { return !slices.Contains(has, f) })
	}
	if debug := os.Getenv("GODEBUG"); strings.Contains(debug, "cpu.") { // some are switched off
		features = append(features, "GODEBUG="+debug)
	}
	return fmt.Sprintf("%d × %s, %s", runtime.NumCPU(), model, runtime.Version()), features
}

// cpuinfo is the first value of a name; "" if there is none.
func cpuinfo(text, name string) string {
	for line := range strings.Lines(text) {
		if key, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(v)
		}
	}
	return ""
}
