package apps

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// mapHostsListed bounds the hosts in the summary for people, besides those that were left.
const mapHostsListed = 10

// mapSummary is the JSON form of a map's result.
type mapSummary struct {
	Job         string           `json:"job"` // "": no pool was started
	Finished    bool             `json:"finished"`
	Succeeded   int64            `json:"succeeded"`
	Failed      int64            `json:"failed"`
	Failures    []mapper.Failure `json:"failures"`     // the first ones
	ChargedNusd *int64           `json:"charged_nusd"` // null: not known

	Redo   int64                `json:"redo"`   // inputs whose records were taken back, and which the next run does
	Hosts  []mapper.HostSummary `json:"hosts"`  // in this run
	Checks *mapper.CheckSummary `json:"checks"` // null: this run checked nothing

	Reports []leaseReport `json:"reports"`
}

// leaseReport is the report of a lease that gave wrong results.
type leaseReport struct {
	Lease string `json:"lease"`
	Host  string `json:"host"`
	Fine  uint32 `json:"fine,omitempty"`
	Error string `json:"error,omitempty"` // why it isn't recorded
}

// reportCaught reports the leases that were outvoted, also after Ctrl-C. A refused report doesn't fail the map.
func (r *mapRun) reportCaught() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.in.CLI.Context), mapCleanUpLimit)
	defer cancel()
	for _, caught := range r.m.Caught() {
		report := leaseReport{Lease: render.LeaseName(caught.Lease), Host: caught.Host}
		resp, err := r.in.Client.ReportLease(ctx, &joulev1.ReportLeaseRequest{
			Key: "map-report-" + report.Lease, LeaseId: caught.Lease, Customer: r.d.Customer.Name,
			Why: "joule map --check: other suppliers agreed on a different result", Evidence: caught.Evidence(),
		})
		if err != nil {
			report.Error = err.Error()
		}
		report.Fine = resp.GetFine().GetId()
		r.reports = append(r.reports, report)
	}
}

// report prints the summary, and returns the command's error.
func (r *mapRun) report(err error) error {
	t, file := r.m.Tally(), r.in.CLI.String("output")
	if err == nil || done(t)+t.Redo > 0 {
		summary := mapSummary{Finished: r.m.Finished(), Succeeded: t.Succeeded, Failed: t.Failed, Failures: append([]mapper.Failure{}, t.Failures...),
			Redo: t.Redo, Hosts: r.m.Hosts(), Checks: r.m.Checks(), Reports: append([]leaseReport{}, r.reports...)}
		if r.job != nil {
			summary.Job, summary.ChargedNusd = r.d.Name, &r.job.ChargedNusd
		}
		err = errors.Join(err, r.in.Value(summary, func(w io.Writer) error {
			for _, line := range r.summaryLines(&summary, file) {
				if _, err := fmt.Fprintln(w, output.Clean(line)); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	for _, f := range t.Failures {
		text := fmt.Sprintf("failed: %s: %.200s", f.Input, strings.Join(strings.Fields(f.Error), " "))
		if f.Host != "" {
			text += " (on " + f.Host + ")"
		}
		r.say(text)
	}
	switch {
	case err != nil && r.in.CLI.Err() != nil:
		return frame.Failf(exitInterrupted, "the same command resumes it", "interrupted")
	case err != nil && done(t) > 0:
		r.in.Hint("the same command resumes it; --budget counts all of its runs")
	case err == nil && t.Failed > 0:
		return frame.Failf(frame.ExitInternal, "jq -c 'select(.error)' "+file+" lists them all", "%s failed", render.Count(int(t.Failed), "input"))
	}
	return err
}

func (r *mapRun) summaryLines(s *mapSummary, file string) []string {
	total := fmt.Sprintf("%s in %s, %d failed", render.Count(int(s.Succeeded), "result"), file, s.Failed)
	if s.Redo > 0 {
		total += fmt.Sprintf(", %d to do again", s.Redo)
	}
	if r.job != nil {
		total += fmt.Sprintf("; %.0f s, %s USD (joule bill --job %s)", time.Since(r.began).Seconds(), render.RoundedUp(float64(r.job.ChargedNusd)), r.d.Name)
	}
	lines := []string{total}
	if c := s.Checks; c != nil {
		lines = append(lines,
			fmt.Sprintf("%d checked on another supplier, with %s: %.1f%% of the workers' time, about %s USD",
				c.Checked, render.Count(int(c.Repeats), "request"), 100*c.Share, render.RoundedUp(c.Share*float64(r.job.GetChargedNusd()))),
			fmt.Sprintf("the checks notice a host with %d or more wrong results 95 times in 100; they can miss fewer, and suppliers that collude", c.NoticedFrom))
	}
	for i, h := range s.Hosts {
		text := fmt.Sprintf("host %s (%s): %s, %.3g s each", h.Host, h.Supplier, render.Count(int(h.Answers), "answer"), h.Seconds)
		if h.Left != "" {
			text += "; it " + h.Why
		}
		if h.Left != "" && h.Redone > 0 {
			text += fmt.Sprintf(", so %s went to other hosts", render.Count(int(h.Redone), "input"))
		}
		if i < mapHostsListed || h.Left != "" {
			lines = append(lines, text)
		}
	}
	for _, report := range s.Reports {
		text := fmt.Sprintf("%s on %s is reported (joule fine show %d)", report.Lease, report.Host, report.Fine)
		if report.Error != "" {
			text = fmt.Sprintf("%s on %s couldn't be reported: %s", report.Lease, report.Host, report.Error)
		}
		lines = append(lines, text)
	}
	return lines
}
