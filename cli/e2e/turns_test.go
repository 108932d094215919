package e2e

import (
	"cmp"
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var timedStarts = flag.Int("timed-starts", 0, "how many starts TestR8_TeamsShareALab times, with and without a quota that makes runs wait")

const labQuota = `
tenants {
  quota "vision" {
    tasks     = 1
    runs_wait = true
  }
}
`

// Each host has room for one run of 9,000 MHz.
func TestR8_TeamsShareALab(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Servers: 3, Hosts: devcluster.TwoHosts(), ServerExtra: labQuota})
	image := newCustomer(t, f).image
	vision, speech := invite(t, f, "vision", "100"), invite(t, f, "speech", "100")
	run := "joule run --memory 32 --cpu 9000 "
	if *timedStarts > 0 {
		timeStarts(t, run+image+" sh -c true", vision, speech)
	}

	speech.types(0, "No host can take the run.*2 hosts without so much memory", "joule run --detach --name huge --memory 5000GiB "+image+" sh -c true 2>&1; joule stop huge")
	speech.types(0, "the registry has no image", "joule run --detach --name typo "+strings.Replace(image, "busybox", "busybx", 1)+" sh -c true 2>&1; joule stop typo")

	speech.types(0, "", "for i in 1 2; do "+run+"--detach --label long "+image+" sleep 600; done; joule key create door")
	speech.types(124, `waits: number 1 in the queue for CPU and memory`, run+"--max-wait 3s "+image+" sh -c true 2>&1")
	vision.types(0, "", "for i in $(seq 20); do "+run+"--detach --label sweep "+image+" sh -c 'sleep 0.3'; done")
	vision.types(0, "number 19 of your runs that wait for your quota of 1 task", "joule runs sweep")
	operator := &marketTest{stranger: speech}
	operator.operatorSees(`vision +0 +0 +0.0 +0 +20 +\d`, "capacity")
	login := recordsOf(speech, "long")[0].Submitter
	revoke := exec.CommandContext(t.Context(), f.programs.Joule, "access", "revoke", login)
	revoke.Env = f.cluster.Env()
	_, err := outcomeIs(revoke, 0, `(?s)runs of `+login+` go on .*: long/run-\w+, long/run-\w+\n.*API keys of `+login+` work .*: door`)
	succeed(t, err)
	f.operator(t, "stop", "long", "--customer", "speech")

	eventually(t, 2*time.Minute, "some runs' ends", func() error {
		if ended := strings.Count(vision.types(0, "", "joule runs sweep"), "succeeded"); ended < 5 {
			return fmt.Errorf("%d have succeeded", ended)
		}
		return nil
	})
	succeed(t, f.killLeader(t).Restart(t.Context()))
	eventually(t, time.Minute, "a server", func() error { return vision.shell("joule runs sweep").Run() })
	vision.types(0, "", "timeout 300 joule wait sweep")

	runs := recordsOf(vision, "sweep")
	slices.SortFunc(runs, func(a, b *joulev1.Run) int { return cmp.Compare(a.SubmittedUnixMs, b.SubmittedUnixMs) })
	var lastEnd int64
	for i, r := range runs {
		started := slices.DeleteFunc(r.Attempts, func(a *joulev1.RunAttempt) bool { return a.StartedUnixMs == 0 })
		if len(runs) != 20 || len(started) != 1 || started[0].StartedUnixMs < lastEnd {
			t.Fatalf("run %d of %d has the attempts %v, want one that starts after %d", i, len(runs), started, lastEnd)
		}
		lastEnd = started[0].EndedUnixMs
	}
}

func recordsOf(s *stranger, name string) []*joulev1.Run {
	s.Helper()
	var list joulev1.ListRunsResponse
	succeed(s.T, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(s.types(0, "", "joule runs --output json "+name)), &list))
	return list.Runs
}

// timeStarts logs the median time from a command to its run's start. The teams take turns, so that both meet the same load.
func timeStarts(t *testing.T, command string, teams ...*stranger) {
	times := map[*stranger][]int64{}
	for range *timedStarts {
		for _, team := range teams {
			began := time.Now()
			team.types(0, "", strings.Replace(command, "joule run", "joule run --name timed", 1))
			times[team] = append(times[team], recordsOf(team, "timed")[0].Attempts[0].StartedUnixMs-began.UnixMilli())
		}
	}
	for team, ms := range times {
		slices.Sort(ms)
		t.Logf("%s: a run starts after %d ms", team.name, ms[len(ms)/2])
	}
}
