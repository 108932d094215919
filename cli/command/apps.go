package command

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) apps() *cli.Command {
	return b.command(leaf{name: "apps", usage: "list apps and other jobs, or say how one is doing and why", args: []string{"[APP]"}, flags: []cli.Flag{customerFlag()}, notFound: hintApps,
		description: "`joule deploy --name APP --print` shows an app's settings.",
		run: func(in *invocation) error {
			c, err := in.customer()
			if err != nil {
				return err
			}
			if in.arg(0) != "" {
				return showApp(in, c.Name)
			}
			return listApps(in, c.Name)
		}})
}

func listApps(in *invocation, customer string) error {
	resp, err := call(in, Client.ListJobs, &joulev1.ListJobsRequest{Customer: customer})
	if err != nil {
		return err
	}
	if resp.NomadError != "" || len(resp.Jobs) == 0 {
		in.hint("%s", cmp.Or(resp.NomadError, "nothing runs: `joule deploy IMAGE` puts an image online"))
	}
	err = in.result(resp, 0, func(w io.Writer) error {
		t := reportTable([]string{"app", "state", "address"}, "TASKS", "USD AN HOUR", "USD SO FAR")
		for _, j := range resp.Jobs {
			t.Row(j.Name, j.Condition.GetSummary(), cmp.Or(cmp.Or(j.Addresses()...), "-"), fmt.Sprint(j.OpenLeases), roundedUp(float64(j.CostNusdPerHour)), roundedUp(float64(j.ChargedNusd)))
		}
		return t.Write(w)
	})
	if err == nil && resp.More {
		err = in.cut("these are the %d dearest: `joule spend --by job` has all", len(resp.Jobs))
	}
	return err
}

func conditionText(c *joulev1.Condition) string {
	return strings.TrimSuffix(c.GetSummary()+": "+c.GetDetail(), ": ")
}

func jobFields(j *joulev1.Job) *output.Fields {
	f := &output.Fields{}
	f.Add(output.Clean(j.Name), "%s", conditionText(j.Condition))
	if advice := j.Condition.GetAdvice(); advice != "" {
		f.Add("to do", "%s", advice)
	}
	for _, address := range j.Addresses() {
		f.Add("address", "%s", address)
	}
	f.Add("cost", "%s; %s USD so far", hourAndMonth(j.CostNusdPerHour), roundedUp(float64(j.ChargedNusd)))
	if j.BudgetNusd > 0 {
		f.Add("budget", "%s USD", usdNumber(j.BudgetNusd))
	}
	return f
}

func showApp(in *invocation, customer string) error {
	resp, err := call(in, Client.GetJob, &joulev1.GetJobRequest{Customer: customer, Job: in.arg(0)})
	if err != nil {
		return err
	}
	if resp.NomadError != "" {
		in.hint("%s", resp.NomadError)
	}
	return in.result(resp, 0, func(w io.Writer) error {
		f, t := jobFields(resp.Job), reportTable([]string{"task", "host", "supplier", "began", "state"})
		for _, g := range resp.Groups {
			if g.Why != "" {
				f.Add("size", "%s: %s", g.Name, g.Why)
			}
		}
		for _, task := range append(resp.OpenTasks, resp.ClosedTasks[:min(len(resp.ClosedTasks), 3)]...) {
			t.Row(leaseName(task.LeaseId), task.Host, task.Supplier, moment(task.OpenedUnixMs), conditionText(task.Condition))
		}
		return writeFieldsAndTable(w, f, t)
	})
}

func writeFieldsAndTable(w io.Writer, f *output.Fields, t *output.Table) error {
	if err := f.Write(w); err != nil || t.Empty() {
		return err
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	return t.Write(w)
}
