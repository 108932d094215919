package shim

import (
	"errors"
	"os/exec"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/testkit"
)

// starved is a task whose children wake as its first process ends, and keep the
// only core from it. It can't kill them then: it hasn't ended, and they work on.
const starved = `mkfifo /local/end
for i in 1 2 3 4 5 6 7 8; do { read x; while :; do :; done; } </local/end & done
exec 3>/local/end
sleep 0.1
exec chrt -i 0 sleep 0.1`

// Work after the first process's exit is billed, and ends when the task is killed.
func TestStarvedFirstProcess(t *testing.T) {
	for _, program := range []string{"taskset", "chrt"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s: %v", program, err)
		}
	}
	e := newEnv(t)
	x := e.prepare(&oci.Task{Args: []string{"taskset", "-c", "0", "/bin/sh", "-c", starved}})
	p := x.launch()
	s := started(t, p)
	var err error
	for deadline := time.Now().Add(10 * time.Second); err == nil && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		_, err = p.Sample()
	}
	if !errors.Is(err, ErrEnding) {
		t.Fatalf("sample: got %v, want ErrEnding", err)
	}
	const more = 300 * time.Millisecond
	ending := machine.Mono()
	time.Sleep(more)
	killed := machine.Mono() // before the check, which proves that the process was still there
	if err := p.Signal(0); err != nil {
		t.Skipf("needs a scheduler that starves the first process: %v", err)
	}
	watch := testkit.StartStopwatch(t)
	if err := p.Kill(); err != nil {
		t.Fatal(err)
	}
	exit := wait(t, p)
	over := machine.Mono()
	if exit.Code != 0 || exit.Signal != 0 {
		t.Errorf("got %+v, want code 0", exit)
	}
	if exit.ExitMonoNs < killed || exit.ExitMonoNs > over {
		t.Errorf("got an end %v after the first process's, want one after the kill, %v after it",
			time.Duration(exit.ExitMonoNs-ending), time.Duration(killed-ending))
	}
	if took := watch.Elapsed(); took > 2*time.Second {
		t.Errorf("the end took %v", took)
	}
	cpu, err := cgroup.OpenCPU(x.spec.CgroupCPU)
	if err != nil {
		t.Fatal(err)
	}
	defer cpu.Close()
	use, err := cpu.Usage()
	if err != nil {
		t.Fatal(err)
	}
	wall, billed := time.Duration(exit.ExitMonoNs-s.ExecMonoNs), time.Duration(*exit.CPUUsec-s.CPUBaseUsec)*time.Microsecond
	t.Logf("wall %v, CPU %v; the end took %v; stamped by the kernel: %v", wall, billed, time.Duration(over-killed), exit.ExitStamped)
	if counted := time.Duration(use-s.CPUBaseUsec) * time.Microsecond; billed < counted-time.Millisecond || billed > wall {
		t.Errorf("got %v CPU in %v, want the cgroup's %v", billed, wall, counted)
	}
}
