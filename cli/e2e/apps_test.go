package e2e

import (
	"fmt"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestCronJobsSecretsAndSleepingApps(t *testing.T) {
	c := newCustomer(t, customerCluster.take(t))
	as := func(story func(*customer)) func(*testing.T) {
		return func(t *testing.T) {
			own := *c
			own.T = t
			story(&own)
		}
	}
	sideBySide(t, map[string]func(*testing.T){
		"a stop ends a cron job's run":       as(stopEndsTheRun),
		"a run that hangs has a time limit":  as(hungRunIsEnded),
		"a deploy replaces a run that hangs": as(deployReplacesTheRun),
		"staging keeps production's secrets": as(stagingKeepsProductionsSecrets),
		"an app without tasks sleeps":        as(appSleeps),
	})
}

// deployHangingCron deploys a cron job whose runs end only by a signal.
func (c *customer) deployHangingCron(name string, flags ...string) {
	c.Helper()
	args := []string{"deploy", c.image, "--name", name, "--memory", "32", "--schedule", "*/3 * * * * * *", "--command", "sleep 600"}
	c.types(0, name+" is scheduled", append(args, flags...)...)
}

// awaitRuns waits until want accepts the numbers of a cron job's runs by their state in Nomad.
func (c *customer) awaitRuns(name, what string, want func(byStatus map[string]int) bool) {
	c.Helper()
	jobs := c.f.front(c.T, c.token).Jobs()
	eventually(c.T, nomadWait, what, func() error {
		runs, _, err := jobs.List(&api.QueryOptions{Namespace: "acme", Prefix: name + "/periodic-"})
		if err != nil {
			return err
		}
		byStatus := map[string]int{}
		for _, run := range runs {
			byStatus[run.Status]++
		}
		if !want(byStatus) {
			return fmt.Errorf("its runs are %v", byStatus)
		}
		return nil
	})
}

func stopEndsTheRun(c *customer) {
	c.deployHangingCron("report")
	c.awaitRuns("report", "run", func(n map[string]int) bool { return n["running"] > 0 })
	c.types(0, `time-limit +24h0m0s → 2h0m0s`, "deploy", "--name", "report", "--time-limit", "2h", "--dry-run")
	c.types(2, "--time-limit: needs --schedule", "deploy", c.image, "--name", "other", "--time-limit", "2h")
	c.types(0, "report is stopped", "stop", "report")
	c.awaitRuns("report", "end of the run", func(n map[string]int) bool { return n["dead"] > 0 && len(n) == 1 })
}

func deployReplacesTheRun(c *customer) {
	c.deployHangingCron("stuck")
	c.soonSees(`skips runs.*it skipped \d+ runs?, and its run of .* hasn't ended`, "apps", "stuck")
	c.soonSees(`stuck fails: it skipped`, "status")
	c.types(0, "the run of .* is stopped", "deploy", "--name", "stuck", "--command", "sh -c 'echo repaired'")
	c.soonSees("repaired", "logs", "stuck")
	c.types(0, "stuck is stopped", "stop", "stuck")
}

func hungRunIsEnded(c *customer) {
	c.deployHangingCron("hung", "--time-limit", "1s")
	c.soonSees("last run failed.*exit code 124", "apps", "hung")
	c.awaitRuns("hung", "second run", func(n map[string]int) bool { return n["dead"] > 1 })
	c.types(0, "hung is stopped", "stop", "hung")
}

func stagingKeepsProductionsSecrets(c *customer) {
	production, staging := c.write("production.env", "PAGE=live\n"), c.write("staging.env", "PAGE=test\nOTHER=1\n")
	c.types(0, "--secret PAGE", "secret", "import", production)
	c.types(0, "replaces PAGE, which no running job uses", "secret", "import", production)
	c.deploy("shop", "--secret", "PAGE", "--min", "1", "--max", "1")
	before := c.types(0, "", "--output", "json", "secret", "list")

	c.types(5, "would replace PAGE, which would change shop", "secret", "import", staging)
	if after := c.types(0, "", "--output", "json", "secret", "list"); after != before {
		c.Errorf("a refused import changed the secrets from %s to %s", before, after)
	}
	c.types(0, "--secret OTHER=staging_OTHER --secret PAGE=staging_PAGE", "secret", "import", staging, "--prefix", "staging_")
	c.deploy("staging", "--secret", "PAGE=staging_PAGE", "--min", "1", "--max", "1")
	c.serves("staging", "test")
	c.serves("shop", "live")
	c.types(0, "stored", "secret", "import", staging, "--yes")
}

func appSleeps(c *customer) {
	c.deploy("sleepy", "--env", "PAGE=awake", "--min", "0", "--idle", "2s")
	jobs := c.f.front(c.T, c.token).Jobs()
	eventually(c.T, nomadWait, "job without tasks", func() error {
		job, _, err := jobs.Info("sleepy", &api.QueryOptions{Namespace: "acme"})
		if err == nil && *job.Status != "dead" {
			err = fmt.Errorf("it is %s", *job.Status)
		}
		return err
	})
	c.soonSees("sleeps.*the next request starts it.*http://sleepy.acme", "apps", "sleepy")
	c.types(0, "sleepy +sleeps +http://sleepy.acme", "apps")
	c.serves("sleepy", "awake")
}
