package command

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// deployment takes an app to new settings. What it does goes to standard error, and its outcome to
// standard output.
type deployment struct {
	*invocation
	name  string
	payer *joulev1.CustomerSummary
	nomad *app.Client
	old   *app.App
}

// deployed is the JSON of deploy, scale, rollback and stop.
type deployed struct {
	App     string       `json:"app"`
	State   string       `json:"state"` // "planned", "answers", "runs" (not reached from here) or "stopped"
	URL     string       `json:"url"`
	Changes []app.Change `json:"changes"`
}

func (d *deployment) say(text string) { _, _ = fmt.Fprintln(d.deps.Err, "  "+output.Clean(text)) }

func (d *deployment) finish(out deployed, text string) error {
	out.App, out.Changes = d.name, append([]app.Change{}, out.Changes...)
	return d.value(out, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(text))
		return err
	})
}

func (d *deployment) run(s *app.Spec) error {
	if err := d.addSecrets(s); err != nil {
		return err
	}
	if d.c.Bool("print") {
		hcl, err := s.HCL()
		if err != nil {
			return err
		}
		return d.value(map[string]string{"hcl": string(hcl)}, func(w io.Writer) error { _, err := w.Write(hcl); return err })
	}
	plan, err := d.nomad.Plan(d.c.Context, d.old, s)
	if err != nil {
		return err
	}
	d.show(plan)
	switch {
	case plan.NoRoom != "":
		return failed(exitUnavailable, "ask for less, or allow higher prices or more suppliers", "nothing was changed, since there is no room for %s: %s", d.name, plan.NoRoom)
	case len(plan.Edits) > 0 && !d.c.Bool("yes"):
		return failed(exitConflict, "the same with --yes undoes that", "nothing was changed, since the job of %s was edited by hand: %s", d.name, strings.Join(plan.Edits, ", "))
	case d.c.Bool("dry-run"):
		return d.finish(deployed{State: "planned", Changes: plan.Changes}, "nothing was changed: this was a dry run")
	}
	began := time.Now()
	if err = d.nomad.Apply(d.c.Context, plan, d.say); err == nil {
		err = d.confirm(s, plan, began)
	}
	if _, bad := errors.AsType[app.BadVersion](err); !bad {
		return err
	}
	outcome, undoErr := d.nomad.Undo(d.c.Context, plan, d.say)
	if undoErr != nil {
		outcome = "going back failed too: " + undoErr.Error()
	}
	d.showLastOutput(began)
	if old := d.old.Spec; old != nil && old.SecretsVersion != 0 && old.SecretsVersion != s.SecretsVersion {
		d.hint("secrets don't go back: if a new value is the cause, set the old one again before a task restarts")
	}
	return fmt.Errorf("the new version of %s doesn't work: %w; %s", d.name, err, outcome)
}

// show says what will change, and what that costs.
func (d *deployment) show(plan *app.Plan) {
	var f output.Fields
	for _, c := range plan.Changes {
		text := cmp.Or(c.To, "(none)")
		if d.old.Spec != nil {
			text = cmp.Or(c.From, "(none)") + " → " + text
		}
		f.Add("  "+c.Setting, "%s", app.ShortImage(text))
	}
	title := " changes:"
	if d.old.Spec == nil {
		title = " is new:"
	} else if len(plan.Changes) == 0 {
		title = " keeps its settings"
	}
	if resp, err := call(d.invocation, Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: plan.Outline()}); err == nil && resp.Groups[0].MedianNusdPerHour != nil {
		f.Add("  cost", "about %s at the hosts' median prices", hourAndMonth(*resp.Groups[0].MedianNusdPerHour))
		if text := d.runway(*resp.Groups[0].MedianNusdPerHour); text != "" {
			f.Add("  money", "%s", text)
		}
	}
	_, _ = fmt.Fprintln(d.deps.Err, d.name+title)
	_ = f.Write(d.deps.Err)
	if plan.Rolling && plan.NoRoom == "" {
		d.say("no host has room for one task more, so an old task ends before the first new one starts")
	}
}

// runway says how long the customer's dollars last with the app, if that is less than two days.
func (d *deployment) runway(nusdPerHour int64) string {
	pace := float64(d.payer.CostNusdPerHour)
	if !d.old.Running {
		pace += float64(nusdPerHour)
	}
	hours := float64(d.payer.Left) / pace
	if d.payer.PayIn != joulev1.Currency_CURRENCY_USD || pace == 0 || hours >= 48 {
		return ""
	}
	lasts := count(int(hours), "hour")
	if hours < 1 {
		lasts = count(int(hours*60), "minute")
	}
	return fmt.Sprintf("%s USD are left, for about %s; then all tasks stop", roundedUp(float64(d.payer.Left)), lasts)
}

// confirm asks the app at its address, and prints the outcome.
func (d *deployment) confirm(s *app.Spec, plan *app.Plan, began time.Time) error {
	m, err := d.settledMetrics()
	if err != nil {
		return fmt.Errorf("%s is deployed, but its address can't be looked up: %w", d.name, err)
	}
	out, where := deployed{State: "runs", Changes: plan.Changes}, ""
	if urls := m.Job.Urls; len(urls) == 0 {
		d.hint("it has no address, since no gateway is connected: ask the operator")
	} else {
		out.URL = urls[len(urls)-1] // after the customer's own names, which DNS may not know yet
		where, err = " at "+out.URL, app.Probe(d.c.Context, out.URL+s.Health)
		if _, bad := errors.AsType[app.BadVersion](err); bad {
			return err
		} else if err != nil {
			d.hint("its tasks are ready, but this machine doesn't reach them: %v", err)
		} else {
			out.State = "answers"
		}
		d.hintDomains(s, out.URL)
		awake, _ := d.jobMetrics(d.payer.Name, d.name) // the request may have woken it
		m = cmp.Or(awake, m)
	}
	return d.finish(out, fmt.Sprintf("%s %s%s after %.0f s: %s", d.name, out.State, where, time.Since(began).Seconds(), d.size(s, m)))
}

// settledMetrics waits a moment for old tasks to end and for a new one to have its slot.
func (d *deployment) settledMetrics() (m *joulev1.JobMetrics, err error) {
	for try := 0; try < 20 && d.sleep(time.Duration(min(try, 1))*250*time.Millisecond); try++ {
		if m, err = d.jobMetrics(d.payer.Name, d.name); err != nil {
			continue
		}
		if m.Job.Condition.Severity <= joulev1.Severity_SEVERITY_IDLE && !slices.ContainsFunc(m.Tasks, func(t *joulev1.TaskMetrics) bool { return t.Leaving }) {
			break
		}
	}
	return m, cmp.Or(d.c.Err(), err)
}

func (d *deployment) hintDomains(s *app.Spec, url string) {
	_, host, _ := strings.Cut(url, "://")
	host, _, _ = strings.Cut(host, ":")
	for _, name := range s.Domains {
		if d.old.Spec == nil || !slices.Contains(d.old.Spec.Domains, name) {
			d.hint("add to your DNS: %s. CNAME %s.", name, host)
		}
	}
}

func (d *deployment) size(s *app.Spec, m *joulev1.JobMetrics) string {
	tasks := slices.DeleteFunc(m.Tasks, func(t *joulev1.TaskMetrics) bool { return t.Leaving })
	standby, hosts, suppliers := 0, map[string]bool{}, map[string]bool{}
	for _, t := range tasks {
		hosts[t.Task.Host], suppliers[t.Task.Supplier] = true, true
		if t.Standby {
			standby++
		}
	}
	if len(hosts) == 1 {
		d.hint("it runs on one host only: if that fails, users wait until another has started it")
	}
	text := fmt.Sprintf("%s on %s, %s by, at most %s USD an hour", count(len(tasks), "task"), count(len(suppliers), "supplier"),
		cmp.Or(map[int]string{0: "none stands", 1: "1 stands"}[standby], fmt.Sprint(standby, " stand")), roundedUp(highestPrice(tasks, max(len(tasks)-standby, 1))))
	if s.Max > 2 {
		text += fmt.Sprintf(" until it grows, up to %d tasks", s.Max)
	}
	return text
}

// highestPrice returns the tasks' nUSD an hour with the slots on the dearest of them, as after a failover.
func highestPrice(tasks []*joulev1.TaskMetrics, slots int) (sum float64) {
	surcharge := func(t *joulev1.TaskMetrics) int64 { return t.ActivePriceNusdPerHour - t.StandbyPriceNusdPerHour }
	slices.SortFunc(tasks, func(a, b *joulev1.TaskMetrics) int { return cmp.Compare(surcharge(b), surcharge(a)) })
	for i, t := range tasks {
		sum += float64(t.StandbyPriceNusdPerHour)
		if i < slots {
			sum += float64(surcharge(t))
		}
	}
	return sum
}

// showLastOutput prints the end of what the failed version's newest task wrote.
func (d *deployment) showLastOutput(began time.Time) {
	d.sleep(time.Second) // hosts send the last lines a moment after a task's end
	job, _ := call(d.invocation, Client.GetJob, &joulev1.GetJobRequest{Customer: d.payer.Name, Job: d.name})
	tasks := job.GetClosedTasks()
	i := slices.IndexFunc(tasks, func(t *joulev1.JobTask) bool { return t.WallMs > 0 && t.OpenedUnixMs >= began.UnixMilli() })
	if i < 0 {
		return
	}
	if log, err := call(d.invocation, Client.ReadLog, &joulev1.ReadLogRequest{Customer: d.payer.Name, Job: d.name, LeaseId: tasks[i].LeaseId, Tail: 20}); err == nil {
		_ = writeLogLines(d.deps.Err, log.Lines, false)
	}
}
