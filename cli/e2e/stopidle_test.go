package e2e

import (
	"net"
	"os"
	"regexp"
	"syscall"
	"testing"
)

// The attached run has the same limit and starts later, so its end shows that the connection has kept the other run going.
func TestAnIdleRunIsSavedAndStopped(t *testing.T) {
	c := newCustomer(t, customerCluster.take(t))
	image := shellImage(t, c.f)
	run := func(exit int, pattern string, args ...string) {
		t.Helper()
		c.types(exit, pattern, append([]string{"run", "--stop-idle", "12s", "--memory", "64", "--log-buffer", "10", "--cpu", "500"}, args...)...)
	}
	run(0, "", "--detach", "--name", "lab", "--volume", "notebooks:/work", "--checkpoint-every", "1h", image, "sh", "-c",
		`if [ -f /work/note ]; then cat /work/note; exit 7; fi; echo kept >/work/note; httpd -p 127.0.0.1:8888 -h /work; sleep 3600`)
	c.soonSees("running: The run is idle, and will be stopped at .* UTC", "runs", "lab")
	forward := c.command("forward", "lab", "0:8888")
	tab, err := net.Dial("tcp", regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(firstLineOf(t, forward)))
	succeed(t, err)
	c.soonSees("will be stopped at.*no longer counts as idle", "logs", "lab")

	run(125, `will be stopped at.*was stopped: it was idle for 12s \(--stop-idle\)`, "--out", c.dir+"/out", "--checkpoint", c.dir+"/state", "--checkpoint-every", "1h",
		image, "sh", "-c", "echo result >/out/file; echo state >/checkpoint/file; sleep 3600")
	for dir, want := range map[string]string{"out": "result\n", "state": "state\n"} {
		if got, err := os.ReadFile(c.dir + "/" + dir + "/file"); string(got) != want {
			t.Errorf("%s has %q, %v", dir, got, err)
		}
	}
	c.types(0, "running\n", "runs", "lab")

	succeed(t, tab.Close(), forward.Process.Signal(syscall.SIGINT), forward.Wait())
	c.types(125, "it was idle for 12s", "wait", "lab")
	c.types(0, `"cause": ?"idle"`, "--output", "json", "runs", "lab")
	c.types(0, "all saved", "runs", "lab")
	c.types(0, "", "retry", "lab")
	c.types(7, "exit code 7", "wait", "lab")
	c.soonSees("kept", "logs", "lab")
}
