package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// numbered writes an input file of n lines {"n":1} …, and returns it with the path for its output.
func (u *modelUser) numbered(name string, n int) (input, output string) {
	input = filepath.Join(u.dir, name+".jsonl")
	f, err := os.Create(input)
	succeed(u.T, err)
	w := bufio.NewWriter(f)
	for i := 1; i <= n; i++ {
		_, _ = fmt.Fprintf(w, "{\"n\":%d}\n", i)
	}
	succeed(u.T, w.Flush(), f.Close())
	return input, filepath.Join(u.dir, name+".out")
}

// checkNumbered compares an output with the n inputs of numbered.
func (u *modelUser) checkNumbered(output string, n int) (lost, duplicated int) {
	f, err := os.Open(output)
	succeed(u.T, err)
	defer func() { _ = f.Close() }()
	seen, last := make([]bool, n+1), 0
	lost = n
	for lines := bufio.NewScanner(f); lines.Scan(); {
		var r struct {
			Line   int
			Output struct{ N int }
		}
		succeed(u.T, json.Unmarshal(lines.Bytes(), &r))
		switch {
		case r.Output.N != r.Line || r.Line < last:
			u.Errorf("wrong or out of order: %s", lines.Bytes())
		case seen[r.Line]:
			duplicated++
		default:
			seen[r.Line] = true
			lost--
		}
		last = r.Line
	}
	return lost, duplicated
}

func (u *modelUser) embed(input, output string, more ...string) []string {
	return append([]string{"map", u.llm, "--port", "8080", "--path", "/embed", "--input", input, "--output", output}, more...)
}

// startMap starts a map, and returns once its output has so many bytes.
func (u *modelUser) startMap(args []string, output string, bytes int64) (*exec.Cmd, *saying) {
	cmd, said := u.command(args...), &saying{}
	cmd.Stdout, cmd.Stderr = said, said
	succeed(u.T, cmd.Start())
	u.awaitSize(output, bytes, said)
	return cmd, said
}

func (u *modelUser) awaitSize(file string, bytes int64, said *saying) {
	u.Helper()
	eventually(u.T, 3*time.Minute, "results", func() error {
		if info, err := os.Stat(file); err != nil || info.Size() < bytes {
			return fmt.Errorf("too few; it says:\n%s", said)
		}
		return nil
	})
}

func (u *modelUser) mapJob(output string) string {
	state, err := os.ReadFile(output + ".joule-map")
	succeed(u.T, err)
	job, _, _ := strings.Cut(string(state), "\n")
	return job
}

func (u *modelUser) nothingRuns(job string) {
	u.Helper()
	eventually(u.T, 3*time.Minute, "end of "+job, func() error {
		r, err := u.f.cluster.API.GetJob(u.Context(), &joulev1.GetJobRequest{Customer: "acme", Job: job})
		if err == nil && r.Job.OpenLeases > 0 {
			err = fmt.Errorf("%d leases are open", r.Job.OpenLeases)
		}
		return err
	})
}

func mapsInputs(u *modelUser) {
	words, shouted := u.write("words.txt", "\ufeffone\r\n\r\nbad\r\ntwo\r\n"), filepath.Join(u.dir, "shouted")
	u.types(1, "2 results in .* 1 failed.*line 3: exit status 3: no such word", "map", u.image, "--input", words, "--output", shouted, "--max", "2", "--",
		"sh", "-c", `read w; [ $w = bad ] && echo no such word >&2 && exit 3; echo "$w!"`)
	got, err := os.ReadFile(shouted)
	if lines := strings.Split(string(got), "\n"); err != nil || len(lines) != 4 || !strings.Contains(lines[0], `"one!"`) || !strings.Contains(lines[2], `"two!"`) {
		u.Errorf("got %s, %v", got, err)
	}

	input, output := u.numbered("texts", 400)
	args := u.embed(input, output, "--max", "1", "--env", "TAKES=50ms")
	cmd, said := u.startMap(args, output, 1)
	job := u.mapJob(output)
	succeed(u.T, cmd.Process.Signal(os.Interrupt))
	if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != 130 {
		u.Fatalf("after Ctrl-C: %v:\n%s", cmd.ProcessState, said)
	}
	u.nothingRuns(job)
	u.does("resuming after.*400 results", args...)
	if lost, duplicated := u.checkNumbered(output, 400); lost+duplicated > 0 {
		u.Errorf("%d lost, %d duplicated", lost, duplicated)
	}
	if keys := u.does("", "key", "list"); strings.Contains(keys, job) {
		u.Errorf("the map's key is left:\n%s", keys)
	}
}

func TestMapEnds(t *testing.T) {
	besideOthers(t)
	u := newModelUser(t, devcluster.TwoHosts())
	sideBySide(t, map[string]func(*testing.T){
		"killed": u.as(func(u *modelUser) {
			input, output := u.numbered("killed", 100_000)
			cmd, _ := u.startMap(u.embed(input, output, "--max", "2", "--env", "TAKES=50ms"), output, 1)
			succeed(u.T, cmd.Process.Kill())
			_ = cmd.Wait()
			u.nothingRuns(u.mapJob(output))
		}),
		"budget": u.as(func(u *modelUser) {
			input, output := u.numbered("budget", 100_000)
			u.types(1, "budget", u.embed(input, output, "--max", "1", "--env", "TAKES=50ms", "--budget", "0.003")...)
			r, err := u.f.cluster.API.GetJob(u.Context(), &joulev1.GetJobRequest{Customer: "acme", Job: u.mapJob(output)})
			if succeed(u.T, err); r.Job.ChargedNusd == 0 || r.Job.ChargedNusd > 3e6 || r.Job.OpenLeases > 0 {
				u.Errorf("got %v", r.Job)
			}
			if results, _ := os.ReadFile(output); len(results) == 0 || strings.Contains(string(results), "error") {
				u.Errorf("inputs count as failed, or none was done:\n%.300s", results)
			}
		}),
		"wrong command": u.as(func(u *modelUser) {
			input, output := u.numbered("wrong", 3)
			u.types(1, "the workers don't start", "map", u.image, "--input", input, "--output", output, "nosuch")
		}),
	})
}
