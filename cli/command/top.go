package command

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) top() *cli.Command {
	return b.command(leaf{name: "top", usage: "show an app's requests, latency, use, cost and failovers", args: []string{"APP"}, notFound: hintApps, run: top,
		description: "At a terminal it stays live until Ctrl-C. Prometheus gets the same at /metrics/jobs of any server.",
		flags:       []cli.Flag{switchFlag("once", "print it once"), customerFlag()}})
}

func (in *invocation) jobMetrics(customer, job string) (*joulev1.JobMetrics, error) {
	resp, err := call(in, Client.GetJobMetrics, &joulev1.GetJobMetricsRequest{Customer: customer, Job: job})
	return cmp.Or(resp.GetJobs()...), err
}

func top(in *invocation) error {
	c, err := in.customer()
	if err != nil {
		return err
	}
	m, err := in.jobMetrics(c.Name, in.arg(0))
	if err != nil {
		return err
	}
	if in.json || in.c.Bool("once") || !isTerminal(in.deps.Out) {
		return in.result(m, 0, func(w io.Writer) error { return writeTop(w, m) })
	}
	for ; in.c.Err() == nil; m, err = in.jobMetrics(c.Name, in.arg(0)) {
		if err := in.print(func(w io.Writer) error {
			_, _ = io.WriteString(w, clearScreen)
			if err != nil {
				printError(w, err)
				return nil
			}
			return writeTop(w, m)
		}); err != nil {
			return err
		}
		in.sleep(2 * time.Second)
	}
	return nil
}

func writeTop(w io.Writer, m *joulev1.JobMetrics) error {
	f := jobFields(m.Job)
	addTraffic(f, m)
	for _, e := range m.Failovers {
		f.Add("failover", "%s %s", moment(e.UnixMs), e.Text)
	}
	t := reportTable([]string{"task", "host", "supplier", "state", "cores", "memory", "gpu"}, "USD AN HOUR")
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
		t.Row(leaseName(task.Task.LeaseId), task.Task.Host, task.Task.Supplier, task.Task.Condition.GetSummary(), cores, memory, gpu, roundedUp(float64(task.CostNusdPerHour)))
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
