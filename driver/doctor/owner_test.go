package doctor

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
)

func TestWhatTheOwnerKeeps(t *testing.T) {
	info := &hostapi.HostInfo{Pause: hostapi.PauseState{Paused: true}, Problems: []string{"paused by its owner"}, SleepFault: "Access denied"}
	e := &examination{sys: &System{Root: t.TempDir()}, report: &Report{}, running: info}
	if err := os.CopyFS(e.sys.Root, fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal: 4194304 kB")}, "sys/devices/system/cpu/online": {Data: []byte("0-3")}}); err != nil {
		t.Fatal(err)
	}
	e.cfg.Sell = owner.Sell{Cores: 3, MemoryMiB: 3072, When: owner.Hours{From: 20 * 60, To: 8 * 60}}
	e.checkKept()
	e.reportProblems(info)
	e.checkPauseAndSleep(info)
	e.checkScheduling(&node{SchedulingEligibility: "ineligible"})
	e.checkReserved(&node{})
	got := render(e.report, "/nowhere")
	for _, want := range []string{"you keep 1 of 4 cores, 1024 of 4096 MiB of memory, the whole machine from 08:00 to 20:00",
		"paused by its owner", "may go to sleep", `reserved { cores = "0" cpu = 250 memory = 1024 }`} {
		if !strings.Contains(got, want) || strings.Contains(got, "fail") {
			t.Errorf("got\n%s\nwant %q, and no failure", got, want)
		}
	}
}
