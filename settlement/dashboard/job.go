package dashboard

import (
	"cmp"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const endedTasksAtFirst = 3 // so that failovers and the log stay in sight

func jobPage(v *visit) page {
	name := v.r.Form.Get("name")
	job := call(v, v.api.GetJob, &joulev1.GetJobRequest{Customer: v.Customer, Job: name, BeforeLease: number[uint64](v, "before")})
	if len(job.ClosedTasks) > endedTasksAtFirst && v.Field("before") == "" {
		job.ClosedTasks, job.MoreClosed = job.ClosedTasks[:endedTasksAtFirst], true
	}
	tasks := slices.Concat(job.OpenTasks, job.ClosedTasks)
	var oneTask *taskLog
	lines := v.jobLog(name, tasks)
	if len(lines) == 0 && len(tasks) > 0 {
		working := slices.IndexFunc(tasks, func(t *joulev1.JobTask) bool { return t.Condition.GetSeverity() == joulev1.Severity_SEVERITY_OK })
		oneTask = v.taskLog(tasks[max(working, 0)].LeaseId)
	}
	metrics, readings := v.jobMetrics(job), map[uint64]*joulev1.TaskMetrics{}
	for _, t := range metrics.GetTasks() {
		if t.Reading != nil && !t.Leaving {
			readings[t.Task.LeaseId] = t
		}
	}
	return page{template: "job", Title: name, Section: "Jobs", Live: true, data: data{
		"App": v.app(), "Database": v.database(job.Job), "Detail": job, "Tasks": tasks, "Lines": lines, "Log": oneTask,
		"HTTP": metrics.Traffic(false), "TCP": metrics.Traffic(true), "Readings": readings,
		"Chart":  v.chart(&joulev1.GetReportRequest{Job: name}, ""),
		"Events": call(v, v.api.ListEvents, &joulev1.ListEventsRequest{Customer: v.Customer, Job: name}).Events,
	}}
}

// jobMetrics returns what gateways and hosts report of a job; nil if it doesn't run, or has just ended.
func (v *visit) jobMetrics(job *joulev1.GetJobResponse) *joulev1.JobMetrics {
	if len(job.OpenTasks) == 0 {
		return nil
	}
	r, _ := attempt(v, v.api.GetJobMetrics, &joulev1.GetJobMetricsRequest{Customer: v.Customer, Job: job.Job.Name})
	return cmp.Or(r.GetJobs()...)
}
