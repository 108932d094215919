package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A command of an image runs to its end as if it were on this machine, waits and says why
// where nothing fits, and ends with whoever runs it.
func TestRunACommand(t *testing.T) {
	f := poolCluster.take(t)
	image := f.pushFiles(t, "run:1", map[string]string{"escape": f.programs.Joule}) // what the image runs
	run := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), f.programs.Joule, append([]string{"run", "--memory", "32"}, args...)...)
		cmd.Env = f.cluster.FrontEnv("acme")
		return cmd
	}
	out, err := run(image, "--", "--version").Output()
	if err != nil || !strings.HasPrefix(string(out), "joule version") {
		t.Errorf("got %q, %v, want the program's version", out, stderr(err))
	}
	_, err = run("--env", "JOULE_ADDR=http://127.0.0.1:9", image, "status").Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 7 || !strings.Contains(stderr(err), "127.0.0.1:9") {
		t.Errorf("got %v: %q, want the command's own exit code 7, and what it wrote", err, stderr(err))
	}

	if _, err := run("--env", "PATH=/", image+"0").Output(); err == nil || !strings.Contains(stderr(err), "can't start: ") {
		t.Errorf("an image that isn't there: got %v: %q", err, stderr(err))
	}

	for want, args := range map[string][]string{
		"more expensive than --max-price": {"--max-price", "base=0.01", image},
		"without such a GPU":              {"--gpus", "1", image},
		"free memory":                     {"--memory", "2000000", image},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		cmd := run(args...)
		var said saying
		cmd.Stderr = &said
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		said.wait(ctx, want)
		f.waits(t, want)
		if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
			t.Error(err)
		}
		if err := cmd.Wait(); err == nil || !strings.Contains(said.String(), want) {
			t.Errorf("%v: got %v: %q, want %q, and an end by the signal", args, err, said.String(), want)
		}
		cancel()
	}
	eventually(t, 20*time.Second, "end of all jobs", func() error {
		jobs, _, err := f.cluster.NomadAPI.Jobs().List(&api.QueryOptions{Namespace: "acme", Prefix: "run-"})
		if err == nil && len(jobs) == 0 {
			err = errors.New("there are none")
		}
		for _, j := range jobs {
			if j.Status != "dead" {
				err = fmt.Errorf("job %s is %s", j.ID, j.Status)
			}
		}
		return err
	})
}

// waits checks that operators see what the hosts have, and that something waits for that.
func (f *fixture) waits(t *testing.T, why string) {
	t.Helper()
	eventually(t, nomadWait, "sight of what waits", func() error {
		r, err := f.cluster.API.GetCapacity(t.Context(), &joulev1.GetCapacityRequest{})
		if err != nil {
			return err
		}
		for _, h := range r.Hosts {
			if h.Hosts != 1 || h.Total.MilliCores == 0 || h.Free.MemoryMib == 0 {
				return fmt.Errorf("a supplier has %v", h)
			}
		}
		if len(r.Hosts) != 2 || !slices.ContainsFunc(r.Unplaced, func(u *joulev1.UnplacedWork) bool { return strings.Contains(u.Why, why) }) {
			return fmt.Errorf("got %v", r)
		}
		return nil
	})
}

func stderr(err error) string {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(exit.Stderr)
	}
	return ""
}

// saying is what a program has written so far.
type saying struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *saying) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *saying) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func (s *saying) wait(ctx context.Context, want string) {
	for ctx.Err() == nil && !strings.Contains(s.String(), want) {
		time.Sleep(20 * time.Millisecond)
	}
}
