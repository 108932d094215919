// Package nvmlstub builds a stand-in for NVIDIA's management library, for tests
// on machines without a GPU. It is a shared object, loaded by the real loader.
//
// A file tells it what to say, a line each:
//
//	driver VERSION
//	cuda VERSION                            as NVML gives it, such as 12080
//	compute UUID MAJOR.MINOR
//	gpu UUID MODEL                          a GPU, in the order of the lines
//	mem UUID TOTAL USED                     MiB
//	reserved UUID MIB                       what the driver keeps of it
//	mig UUID 0|1                            whether it is divided
//	slice UUID MIG-UUID GI CI               a MIG device of it, with its slices
//	energy UUID MILLIJOULES
//	sample UUID MICROSECONDS PERCENT        a utilisation sample
//	utilization UUID PERCENT                the present one
//	nosamples UUID                          samples are not supported
//	process UUID PID MIB                    a process with a compute context
//	accounting UUID 0|1                     accounting mode
//	account UUID PID TIME_MS START_US 0|1   an account; 1: it still runs
//	lost UUID                               it has fallen off the bus
//	hang|crash FUNCTION                     what a call of it does
//	slow FUNCTION MILLISECONDS              how long it takes
//	fail FUNCTION CODE                      what it returns
//
// What has no line is not supported. A MIG device has no samples.
//
// The same library stands in for libcuda.so.1, and a copy of that name lies beside it. It knows these lines, and fail:
//
//	visible COUNT                           how many cards CUDA sees; the default is 1
//	unified MIB                             the card uses the machine's memory
//	miscounts N                             a kernel's result is off by so much
package nvmlstub

import (
	"bytes"
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

//go:embed testdata/*.c
var sources embed.FS

const (
	library = "libnvidia-ml.so.1"
	script  = "stub.txt"
)

// Stub is a built library.
type Stub struct {
	tb   testing.TB
	dir  string
	Path string // of the library
}

// Build builds the library in a directory of the test's own. old leaves out
// the functions that NVIDIA added later. It skips the test where there is no C
// compiler.
func Build(tb testing.TB, old bool) *Stub {
	tb.Helper()
	return newStub(tb, variant{"stub.c", old})
}

// BuildWithHealth is Build for a library that knows these lines too:
//
//	ecc UUID UNCORRECTED OTHER     volatile uncorrected errors, and every other count
//	remap UUID PENDING FAILED      of rows, each 0 or 1
//	retiring UUID 0|1              pages wait to be retired
//	computemode UUID MODE          2: prohibited
//	fabric UUID STATE STATUS       2: in progress; 3: completed
//	recovery UUID ACTION           1: reset; 2: reboot; 4: drain and reset
//	xid UUID NUMBER                an event, delivered once
func BuildWithHealth(tb testing.TB) *Stub {
	tb.Helper()
	return newStub(tb, variant{source: "health.c"})
}

type variant struct {
	source string
	old    bool
}

func newStub(tb testing.TB, v variant) *Stub {
	tb.Helper()
	gcc, err := exec.LookPath("gcc")
	if err != nil {
		tb.Skip("needs gcc to build the stub of NVIDIA's library")
	}
	dir := tb.TempDir()
	s := &Stub{tb: tb, dir: dir, Path: filepath.Join(dir, library)}
	builds.Lock()
	defer builds.Unlock()
	if builds.done[v] == nil {
		build(tb, gcc, s.Path, v)
		if builds.done[v], err = os.ReadFile(s.Path); err != nil {
			tb.Fatal(err)
		}
	} else if err := os.WriteFile(s.Path, builds.done[v], 0o755); err != nil {
		tb.Fatal(err)
	}
	// ldconfig knows a library by its soname.
	cuda := bytes.ReplaceAll(builds.done[v], []byte(library), []byte("libcuda.so.1\x00\x00\x00\x00\x00"))
	if err := os.WriteFile(filepath.Join(dir, "libcuda.so.1"), cuda, 0o755); err != nil {
		tb.Fatal(err)
	}
	s.Set()
	return s
}

// Mount returns the mount of a CDI spec that gives a container both libraries in /opt/nvidia. The spec must also
// set LD_LIBRARY_PATH.
func (s *Stub) Mount() string {
	return fmt.Sprintf(`{"hostPath": %q, "containerPath": "/opt/nvidia", "options": ["ro", "nosuid", "nodev", "bind"]}`, s.dir)
}

// builds are the libraries that this process has built.
var builds = struct {
	sync.Mutex
	done map[variant][]byte
}{done: map[variant][]byte{}}

func build(tb testing.TB, gcc, path string, v variant) {
	tb.Helper()
	src := filepath.Join(filepath.Dir(path), "testdata", v.source)
	if err := os.CopyFS(filepath.Dir(path), sources); err != nil {
		tb.Fatal(err)
	}
	list, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/NVIDIA/go-nvml").Output()
	if err != nil {
		tb.Fatalf("find nvml.h: %v", err)
	}
	args := []string{"-shared", "-fPIC", "-O1", "-Wall", "-DNVML_NO_UNVERSIONED_FUNC_DEFS=1",
		"-I", filepath.Join(strings.TrimSpace(string(list)), "pkg", "nvml"), "-Wl,-soname," + library, "-o", path, src}
	if v.old {
		args = append([]string{"-DOLD"}, args...)
	}
	if out, err := exec.Command(gcc, append(args, "-ldl", "-lpthread")...).CombinedOutput(); err != nil {
		tb.Fatalf("build the stub: %v\n%s", err, out)
	}
}

// Set replaces what the library says from its next call on.
func (s *Stub) Set(lines ...string) {
	s.tb.Helper()
	path := filepath.Join(s.dir, script)
	if err := os.WriteFile(path+".new", []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		s.tb.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		s.tb.Fatal(err)
	}
}
