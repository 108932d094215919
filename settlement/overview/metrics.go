package overview

import (
	"context"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Metrics returns the figures of a customer's job, or with "" of all. served and reading give what
// gateways and hosts have reported.
func (o *Overview) Metrics(ctx context.Context, customer, name string,
	served func(ledger.PoolID) []*joulev1.ServiceMetrics, reading func(ledger.LeaseID) *joulev1.TaskReading) (*joulev1.GetJobMetricsResponse, error) {
	c, err := o.customer(ctx, customer)
	if err != nil {
		return nil, err
	}
	tasks := map[*job][]*joulev1.TaskMetrics{}
	w, err := o.workload(ctx, c, func(l *ledger.Ledger, j *job, p ledger.Pace) {
		if name == "" || j.name == name {
			le, _ := l.Lease(p.Lease)
			report, _ := o.src.Witness.LastReport(p.Lease)
			active, frozen := le.PriceRange()
			tasks[j] = append(tasks[j], &joulev1.TaskMetrics{Task: o.showTask(l, p.Lease), Reading: reading(p.Lease),
				ActivePriceNusdPerHour: int64(active), StandbyPriceNusdPerHour: int64(frozen),
				MemoryMib: le.Resources.MemoryMiB, CostNusdPerHour: int64(p.Cost), Standby: p.Standby, Leaving: report.Leaving || report.Ended || o.isSilent(p.Host)})
		}
	})
	if err != nil {
		return nil, err
	}
	jobs := slices.DeleteFunc(w.sorted(), func(j *job) bool { return name != "" && j.name != name })
	if name != "" && len(jobs) == 0 {
		return nil, missing("running job", name)
	}
	out := &joulev1.GetJobMetricsResponse{}
	for _, j := range jobs {
		m := &joulev1.JobMetrics{Tasks: tasks[j]}
		if m.Job, err = o.showJob(ctx, w, j); err != nil {
			return nil, err
		}
		events, err := o.eventsOf(ctx, c.ID, j.name)
		if err != nil {
			return nil, err
		}
		m.Failovers = slices.DeleteFunc(events.Events, func(e *joulev1.Event) bool { return !e.Failover })
		for _, s := range j.services {
			for _, figures := range served(s.Pool) {
				figures.Group, figures.Tcp = s.Group, s.TCP
				m.Services = append(m.Services, figures)
			}
		}
		out.Jobs = append(out.Jobs, m)
	}
	return out, nil
}
