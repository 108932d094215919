package apps

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/sleep"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func topCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "top", Usage: "show an app's requests, latency, resource use, cost and failovers", Args: []string{"APP"}, NotFound: hintApps, Run: top,
		Description: "In a terminal, refreshes until Ctrl-C. Every server exports the same figures for Prometheus at /metrics/jobs.",
		Flags:       []cli.Flag{frame.SwitchFlag("once", "print once and exit"), frame.CustomerFlag()}})
}

func jobMetrics(in *frame.Invocation, customer, job string) (*joulev1.JobMetrics, error) {
	resp, err := frame.Call(in, frame.Client.GetJobMetrics, &joulev1.GetJobMetricsRequest{Customer: customer, Job: job})
	return cmp.Or(resp.GetJobs()...), err
}

func top(in *frame.Invocation) error {
	c, err := in.Customer()
	if err != nil {
		return err
	}
	m, err := jobMetrics(in, c.Name, in.Arg(0))
	if err != nil {
		return err
	}
	if in.JSON || in.CLI.Bool("once") || !frame.IsTerminal(in.Deps.Out) {
		return in.Result(m, 0, func(w io.Writer) error { return writeTop(w, m) })
	}
	for ; in.CLI.Err() == nil; m, err = jobMetrics(in, c.Name, in.Arg(0)) {
		if err := in.Print(func(w io.Writer) error {
			_, _ = io.WriteString(w, frame.ClearScreen)
			if err != nil {
				frame.PrintError(w, err)
				return nil
			}
			return writeTop(w, m)
		}); err != nil {
			return err
		}
		sleep.For(in.CLI.Context, 2*time.Second)
	}
	return nil
}

func writeTop(w io.Writer, m *joulev1.JobMetrics) error {
	f := jobFields(m.Job)
	addTraffic(f, m)
	for _, e := range m.Failovers {
		f.Add("failover", "%s %s", render.Moment(e.UnixMs), e.Text)
	}
	t := render.ReportTable([]string{"task", "host", "supplier", "state", "cores", "memory", "gpu"}, "USD AN HOUR")
	for _, task := range m.Tasks {
		r, cores, memory, gpu := cmp.Or(task.Reading, &joulev1.TaskReading{}), "-", "-", "-"
		if r.MilliCores != nil {
			cores = fmt.Sprintf("%.2f", float64(*r.MilliCores)/1000)
		}
		if r.MemoryBytes != nil {
			memory = fmt.Sprintf("%d of %d MiB", (*r.MemoryBytes+1<<20-1)>>20, task.MemoryMib)
		}
		if r.GpuBusyPercent != nil {
			gpu = fmt.Sprintf("%d%%", *r.GpuBusyPercent)
		}
		t.Row(render.LeaseName(task.Task.LeaseId), task.Task.Host, task.Task.Supplier, task.Task.Condition.GetSummary(), cores, memory, gpu, render.RoundedUp(float64(task.CostNusdPerHour)))
	}
	return writeFieldsAndTable(w, f, t)
}

func addTraffic(f *output.Fields, m *joulev1.JobMetrics) {
	if tcp := m.Traffic(true); tcp != nil {
		f.Add("connections", "%d from outside, %d from tasks, %d waiting", tcp.Connections, tcp.InFlight, tcp.Waiting)
	}
	http := m.Traffic(false)
	if http == nil {
		return
	}
	answers := http.LastMinute
	f.Add("requests", "%d in the last minute; now %d in flight, %d waiting", answers.Latency.Count(), http.InFlight, http.Waiting)
	if http.Connections > 0 {
		f.Add("WebSockets", "%d open", http.Connections)
	}
	if len(answers.Statuses) > 0 {
		f.Add("status", "%s", answers.StatusList())
		f.Add("latency", "%s", answers.Latency.Percentiles())
		f.Add("wait", "%s", answers.Wait.Percentiles())
	}
}
