package dashboard

import (
	"net/url"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	overviewRows      = 10 // of a table on an overview
	endedTasksAtFirst = 3  // so that failovers and the log stay in sight
)

func firstRows[Row any](rows []Row, n int) []Row { return rows[:min(len(rows), n)] }

// AddMoneyURL returns where this page's customer pays by card, or "".
func (v *visit) AddMoneyURL() string {
	return strings.ReplaceAll(v.cfg.AddMoneyURL, CustomerPlaceholder, url.QueryEscape(v.Customer))
}

func (v *visit) alerts() *joulev1.ListAlertsResponse {
	return call(v, v.api.ListAlerts, &joulev1.ListAlertsRequest{Customer: v.Customer, Supplier: v.Supplier})
}

func customerPage(v *visit) page {
	summary := only(v, call(v, v.api.ListCustomers, &joulev1.ListCustomersRequest{Customer: v.Customer}).Customers)
	jobs := call(v, v.api.ListJobs, &joulev1.ListJobsRequest{Customer: v.Customer})
	jobs.More, jobs.Jobs = len(jobs.Jobs) > overviewRows, firstRows(jobs.Jobs, overviewRows)
	return page{template: "customer", Title: v.Customer, Section: "Overview", Live: true, data: data{
		"Summary": summary,
		"Alerts":  v.alerts().Alerts,
		"Chart":   v.chart(&joulev1.GetReportRequest{}, "job"),
		"Jobs":    jobs,
		"Money":   v.columns("job"),
		"Events":  firstRows(call(v, v.api.ListEvents, &joulev1.ListEventsRequest{Customer: v.Customer}).Events, overviewRows/2),
	}}
}

func jobsPage(v *visit) page {
	jobs, money := call(v, v.api.ListJobs, &joulev1.ListJobsRequest{Customer: v.Customer}), v.columns("job")
	listed := map[string]bool{}
	var budgets []*joulev1.Job
	for _, j := range jobs.Jobs {
		if listed[j.Name] = true; j.BudgetNusd > 0 {
			budgets = append(budgets, j)
		}
	}
	others := slices.DeleteFunc(money.Month.Rows, func(row *joulev1.ReportRow) bool { return row.Others || listed[row.Job] })
	return page{template: "jobs", Title: "Jobs", Section: "Jobs", Live: true, data: data{
		"Summary": only(v, call(v, v.api.ListCustomers, &joulev1.ListCustomersRequest{Customer: v.Customer}).Customers),
		"Jobs":    jobs, "Money": money, "Budgets": budgets, "Others": firstRows(others, rowsPerPage), "MoreOthers": len(others) > rowsPerPage,
	}}
}

func jobPage(v *visit) page {
	name := v.r.Form.Get("name")
	job := call(v, v.api.GetJob, &joulev1.GetJobRequest{Customer: v.Customer, Job: name, BeforeLease: number[uint64](v, "before")})
	if len(job.ClosedTasks) > endedTasksAtFirst && v.Field("before") == "" {
		job.ClosedTasks, job.MoreClosed = job.ClosedTasks[:endedTasksAtFirst], true
	}
	tasks := slices.Concat(job.OpenTasks, job.ClosedTasks)
	var log *taskLog
	if len(tasks) > 0 {
		working := slices.IndexFunc(tasks, func(t *joulev1.JobTask) bool { return t.Condition.GetSeverity() == joulev1.Severity_SEVERITY_OK })
		log = v.taskLog(tasks[max(working, 0)].LeaseId)
	}
	return page{template: "job", Title: name, Section: "Jobs", Live: true, data: data{
		"Detail": job, "Tasks": tasks, "Log": log,
		"Chart":  v.chart(&joulev1.GetReportRequest{Job: name}, ""),
		"Events": call(v, v.api.ListEvents, &joulev1.ListEventsRequest{Customer: v.Customer, Job: name}).Events,
	}}
}

type taskLog struct {
	*joulev1.GetTaskLogResponse
	Lease uint64
}

// taskLog returns the end of a task's output, or nil if that isn't for the visitor.
func (v *visit) taskLog(lease uint64) *taskLog {
	log, problem := attempt(v, v.api.GetTaskLog, &joulev1.GetTaskLogRequest{LeaseId: lease})
	if problem != "" {
		log = &joulev1.GetTaskLogResponse{Unavailable: problem}
	}
	if log == nil {
		return nil
	}
	return &taskLog{log, lease}
}
