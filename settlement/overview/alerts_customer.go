package overview

import (
	"context"
	"fmt"

	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// moneyWarning is how long before its end a customer is told to add money.
const moneyWarning = 2 * day

const codeBudgetLow = "budget_low"

// jobAlerts are the alerts about jobs, with what one or many jobs do.
var jobAlerts = []struct{ code, one, many string }{
	{codeBudgetGone, "has used up its budget", "have used up their budgets"},
	{codeFails, "fails", "fail"},
	{codeRunFailed, "failed in its last run", "failed in their last runs"},
	{dbstatus.CodeDown, "is down", "are down"},
	{dbstatus.CodeClosed, "is stopped, and still charged", "are stopped, and still charged"},
	{dbstatus.CodeMember, "has a failed copy", "have failed copies"},
	{dbstatus.CodeBackup, "has no good backup", "have no good backups"},
	{dbstatus.CodeUnsaved, "is ahead of its backups", "are ahead of their backups"},
	{dbstatus.CodeDisk, "is running out of disk", "are running out of disk"},
	{dbstatus.CodeRestored, "was restored", "were restored"},
	{codeNoHost, "finds no host", "find no host"},
	{codeUnreachable, "can't be reached", "can't be reached"},
	{codeOneHost, "would go down with one host", "would go down with one host each"},
	{codeBudgetLow, "has nearly used up its budget", "have nearly used up their budgets"},
}

// CustomerAlerts returns what endangers a customer's jobs.
func (o *Overview) CustomerAlerts(ctx context.Context, name string) (*joulev1.ListAlertsResponse, error) {
	c, err := o.customer(ctx, name)
	if err != nil {
		return nil, err
	}
	w, err := o.workload(ctx, c, nil)
	if err != nil {
		return nil, err
	}
	type finding struct {
		job string
		*joulev1.Condition
	}
	found, running := map[string][]finding{}, 0
	for _, j := range w.sorted() {
		running += j.tasks.active + j.tasks.standby
		conditions, codes := w.databaseFindings(j)
		for i, code := range codes {
			found[code] = append(found[code], finding{j.name, conditions[i]})
		}
		if cond, code := w.judge(j); code != "" && len(codes) == 0 {
			if code == codeNoHost {
				cond.Detail = join("; ", some(j.Open, "task runs, but it wants more", "tasks run, but it wants more"), j.whyUnplaced(""), phrase(j.nomad.Capped))
			}
			found[code] = append(found[code], finding{j.name, cond})
		}
		if j.soleHost != "" {
			found[codeOneHost] = append(found[codeOneHost], finding{j.name, condition(warning, "", "all of its copies are on the same host, "+j.soleHost, adviceOneHost)})
		}
		if (j.Open > 0 || j.nomad != nil) && !j.outOfBudget && j.Budget > 0 && j.Charged >= j.Budget-j.Budget/10 {
			found[codeBudgetLow] = append(found[codeBudgetLow], finding{j.name, condition(warning, "", dollars(j.Charged)+" of "+dollars(j.Budget), adviceBudget)})
		}
	}
	a, self := o.outageAlerts(), &joulev1.Target{Kind: "customer", Customer: name}
	jobName := func(f finding) string { return f.job }
	w.moneyAlerts(&a, namesOf(found[codeNoMoney], jobName))
	for _, kind := range jobAlerts {
		jobs := found[kind.code]
		fold(&a, jobs, func(f finding) *joulev1.Alert {
			return alert(kind.code, f.Severity, &joulev1.Target{Kind: "job", Customer: name, Name: f.job}, join(": ", phrase(f.job)+" "+kind.one, f.Detail)+".", f.Advice)
		}, func(all *joulev1.Alert) {
			all.Text, all.Target = fmt.Sprintf("%s jobs %s: %s.", number(len(jobs)), kind.many, namesOf(jobs, jobName)), self
		})
	}
	o.cardAlerts(&a, c)
	if err := o.verdictAlerts(ctx, &a, c); err != nil {
		return nil, err
	}
	if err := o.heldPayoutAlerts(ctx, &a, ledger.PartyCustomer, name); err != nil {
		return nil, err
	}
	if w.nomadErr != nil {
		a.add("nomad_unreachable", warning, nil, nomadTrouble(w.nomadErr), "Running tasks continue, but new tasks may not start. Tell the operator if this persists.")
	}
	if o.volumesProbe() != nil {
		a.add(codeVolumesFail, warning, nil, "The region's bucket is failing, so volumes, functions and the files of detached runs may not work.", "Tell the operator if this persists.")
	}
	pace := ""
	if w.customer.CostNusdPerHour > 0 {
		pace = "That costs " + dollars(w.customer.CostNusdPerHour) + " an hour."
	}
	return a.response(name+" has "+amount(w.customer.Left, c.PayIn)+" left.", tasksRun(uint32(running)), pace), nil
}

// moneyAlerts adds the most urgent thing about a customer's money. starved names the jobs that lack it.
func (w *workload) moneyAlerts(a *alerts, starved string) {
	c := w.customer
	self := &joulev1.Target{Kind: "customer", Customer: c.Name}
	switch lasts := between(w.now, ledger.Time(c.RunsOutUnixMs)); {
	case w.barred():
		a.add("customer_"+c.Status, critical, self, "The account is "+c.Status+", so no task can run.", adviceResume)
	case c.DebtNusd > 0:
		a.add("debt", critical, self, "No new task starts until a debt of "+dollars(c.DebtNusd)+" is paid: a payment was reversed or a credit line was lowered.", w.adviceMoney())
	case starved != "":
		a.add(codeNoMoney, critical, self, "The money has run out, so "+starved+" can't run.", w.adviceMoney())
	case c.Left == 0:
		a.add(codeNoMoney, warning, self, "There is no money in the account, so no task can start.", w.adviceMoney())
	case c.RunsOutUnixMs != 0 && lasts < moneyWarning:
		a.add("money_low", warning, self, fmt.Sprintf("At %s an hour the money runs out in %s, and then all tasks stop.", dollars(c.CostNusdPerHour), durations.Rough(lasts)), w.adviceMoney())
	}
}
