package apps

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func appsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "apps", Usage: "list apps and other jobs, or show the status of one", Args: []string{"[APP]"}, Flags: []cli.Flag{frame.CustomerFlag()}, NotFound: hintApps,
		Description: "`joule deploy --name APP --print` shows an app's settings.",
		Run: func(in *frame.Invocation) error {
			c, err := in.Customer()
			if err != nil {
				return err
			}
			if in.Arg(0) != "" {
				return showApp(in, c.Name)
			}
			return listApps(in, c.Name)
		}})
}

func listApps(in *frame.Invocation, customer string) error {
	resp, err := frame.Call(in, frame.Client.ListJobs, &joulev1.ListJobsRequest{Customer: customer})
	if err != nil {
		return err
	}
	if resp.NomadError != "" || len(resp.Jobs) == 0 {
		in.Hint("%s", cmp.Or(resp.NomadError, "nothing runs: `joule deploy IMAGE` puts an image online"))
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := render.ReportTable([]string{"app", "state", "address"}, "TASKS", "USD AN HOUR", "USD SO FAR")
		for _, j := range resp.Jobs {
			t.Row(j.Name, j.Condition.GetSummary(), cmp.Or(cmp.Or(j.Addresses()...), "-"), fmt.Sprint(j.OpenLeases), render.RoundedUp(float64(j.CostNusdPerHour)), render.RoundedUp(float64(j.ChargedNusd)))
		}
		return t.Write(w)
	})
	if err == nil && resp.More {
		err = in.Incomplete("these are the %d most expensive: `joule spend --by job` lists all", len(resp.Jobs))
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
	f.Add("cost", "%s; %s USD so far", render.HourAndMonth(j.CostNusdPerHour), render.RoundedUp(float64(j.ChargedNusd)))
	if j.BudgetNusd > 0 {
		f.Add("budget", "%s USD", render.USDNumber(j.BudgetNusd))
	}
	return f
}

func showApp(in *frame.Invocation, customer string) error {
	resp, err := frame.Call(in, frame.Client.GetJob, &joulev1.GetJobRequest{Customer: customer, Job: in.Arg(0)})
	if frame.ExitCode(err) == frame.ExitNotFound && isRun(in) {
		return frame.Failf(frame.ExitNotFound, "`joule runs "+in.Arg(0)+"` shows it", "%s is a label, or a run that has had no task", in.Arg(0))
	}
	if err != nil {
		return err
	}
	if resp.NomadError != "" {
		in.Hint("%s", resp.NomadError)
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		f, t := jobFields(resp.Job), render.ReportTable([]string{"task", "host", "supplier", "began", "state"})
		for _, g := range resp.Groups {
			if g.Why != "" {
				f.Add("size", "%s: %s", g.Name, g.Why)
			}
		}
		for _, task := range append(resp.OpenTasks, resp.ClosedTasks[:min(len(resp.ClosedTasks), 3)]...) {
			t.Row(render.LeaseName(task.LeaseId), task.Host, task.Supplier, render.Moment(task.OpenedUnixMs), conditionText(task.Condition))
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
