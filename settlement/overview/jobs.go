package overview

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/dbstatus"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
)

const (
	jobsMax = 200
	// stoppedShown is how long a job that was stopped for money stays in the list.
	stoppedShown = day
)

// job is a customer's job as the ledger, Nomad and the gateways know it.
type job struct {
	name string
	ledger.Job
	tasks       taskCounts
	cost, price int64 // of its open leases, in nUSD an hour
	suppliers   map[ledger.SupplierID]bool
	crashes     int // within crashWindow
	unready     int // members of its pools whose readiness checks haven't passed

	lastReason           ledger.CloseReason // of its newest lease
	noMoney, outOfBudget bool               // another lease like the newest would be refused

	nomad    *nomad.Job // nil: Nomad has ended it, or doesn't say
	unplaced []nomad.Unplaced
	services []*services.Service
	database dbstatus.Database
	soleHost string // that has all copies of one of its services, though the region has other hosts
}

// taskCounts counts open leases.
type taskCounts struct{ active, standby, silent int }

func (t *taskCounts) add(standby, silent bool) {
	switch {
	case silent:
		t.silent++
	case standby:
		t.standby++
	default:
		t.active++
	}
}

func (t taskCounts) String() string {
	return join(", ", some(t.active, "task", "tasks"), some(t.standby, "on standby", "on standby"), some(t.silent, "on an offline host", "on offline hosts"))
}

func (o *Overview) isSilent(id ledger.HostID) bool {
	silent, _ := o.src.Heard(uint32(id))
	return silent >= silentAfter
}

// workload is a customer with its current jobs.
type workload struct {
	customer *joulev1.CustomerSummary
	jobs     map[string]*job
	nomadErr error
	gateways []Gateway
	now      ledger.Time

	paymentPage  bool
	missingHosts []*joulev1.GatewayStatus // see Overview.missingHosts
}

// job finds or adds a job.
func (w *workload) job(name string) *job {
	if w.jobs[name] == nil {
		w.jobs[name] = &job{name: name}
	}
	return w.jobs[name]
}

// sorted returns the jobs, dearest first.
func (w *workload) sorted() []*job {
	return slices.SortedFunc(maps.Values(w.jobs), func(a, b *job) int {
		if a.cost != b.cost {
			return cmp.Compare(b.cost, a.cost)
		}
		return strings.Compare(a.name, b.name)
	})
}

// workload gathers a customer's jobs. visit, unless nil, sees each open lease with its job.
func (o *Overview) workload(ctx context.Context, c ledger.Customer, visit func(*ledger.Ledger, *job, ledger.Pace)) (_ *workload, err error) {
	jobs, unplaced := o.askJobs(c.Namespace), o.askUnplaced()
	w := &workload{jobs: map[string]*job{}, gateways: o.src.Gateways(), now: o.now(), paymentPage: o.src.PaymentPage, missingHosts: o.missingHosts()}
	byNumber := map[uint32]*job{}
	if w.customer, err = o.summarize(ctx, c.ID, func(l *ledger.Ledger, p ledger.Pace) {
		j := byNumber[p.Job]
		if j == nil {
			j = w.job(l.JobName(&p))
			byNumber[p.Job], j.suppliers = j, map[ledger.SupplierID]bool{}
		}
		j.tasks.add(p.Standby, o.isSilent(p.Host))
		j.cost, j.price, j.suppliers[p.Supplier] = plus(j.cost, p.Cost), plus(j.price, p.Price), true
		o.addMember(j, p)
		if report, isMember := o.src.Witness.LastReport(p.Lease); isMember && !report.Ready {
			j.unready++
		}
		if visit != nil {
			visit(l, j, p)
		}
	}); err != nil {
		return nil, err
	}
	if err := o.src.Node.ReadHere(w.addStopped); err != nil {
		return nil, err
	}
	if err := o.countCrashes(ctx, w); err != nil {
		return nil, err
	}
	servicesByJob := o.servicesOf(c.Name)
	w.addNomad(ctx, jobs, unplaced, servicesByJob)
	for name, j := range w.jobs {
		j.services = servicesByJob[name]
	}
	return w, each(ctx, o, slices.Collect(maps.Values(w.jobs)), func(l *ledger.Ledger, j *job) {
		w.readBooks(l, j)
		j.findSoleHost(l)
	})
}

func (j *job) findSoleHost(l *ledger.Ledger) {
	for _, s := range j.services {
		if host, found := s.SoleHost(l); found && hasOtherHost(l, host.ID) {
			j.soleHost = host.Name
		}
	}
}

// hasOtherHost reports whether the region has a second host that isn't retired.
func hasOtherHost(l *ledger.Ledger, own ledger.HostID) bool {
	for id := ledger.HostID(l.HostCount()); id > 0; id-- {
		if host, found := l.HostByID(id); found && id != own && !host.Retired {
			return true
		}
	}
	return false
}

// servicesOf returns a customer's services by their jobs' names.
func (o *Overview) servicesOf(customer string) map[string][]*services.Service {
	if o.src.Services == nil {
		return nil
	}
	byJob := map[string][]*services.Service{}
	list, _, _ := o.src.Services.Services()
	for _, s := range list {
		if s.Customer == customer {
			byJob[s.Job] = append(byJob[s.Job], s)
		}
	}
	return byJob
}

func scalesToZero(s *services.Service) bool { return s.Scaling != nil && s.Scaling.Min == 0 }

// addStopped adds the jobs that were stopped for money lately, and haven't run since.
func (w *workload) addStopped(l *ledger.Ledger) {
	for _, in := range l.Incidents(ledger.CustomerID(w.customer.Id), "") {
		le, _ := l.Lease(in.Lease)
		if j, _ := l.JobByName(le.Customer, le.Job); le.Reason == ledger.CloseFunds && j.Last == le.ID && between(le.Closed, w.now) < stoppedShown {
			w.job(le.Job)
		}
	}
}

func (w *workload) addNomad(ctx context.Context, jobs future[map[string]*nomad.Job], unplaced future[[]nomad.Unplaced], servicesByJob map[string][]*services.Service) {
	live, err := jobs(ctx)
	w.nomadErr = err
	if err != nil {
		return
	}
	for name, j := range live {
		if !j.Dead || j.Failure != "" || slices.ContainsFunc(servicesByJob[name], scalesToZero) {
			w.job(name).nomad = j
		}
	}
	waits, _ := unplaced(ctx) // without them, jobs wait for no stated reason
	for _, u := range waits {
		parent := u.Job[:max(strings.LastIndexByte(u.Job, '/'), 0)]
		if j := cmp.Or(w.jobs[u.Job], w.jobs[parent]); j != nil && u.Namespace == w.customer.Namespace {
			j.unplaced = append(j.unplaced, u)
		}
	}
}

// readBooks fills in what a job has cost, and whether money keeps it from running.
func (w *workload) readBooks(l *ledger.Ledger, j *job) {
	c := w.customer
	j.Job, _ = l.JobByName(ledger.CustomerID(c.Id), j.name)
	if j.Open > 0 {
		return
	}
	last, _ := l.Lease(j.Last)
	j.lastReason, j.outOfBudget = last.Reason, l.OutOfBudget(j.Last)
	j.noMoney = c.Left == 0 || c.DebtNusd > 0 || last.Reason == ledger.CloseFunds && worth(l, c.Left-c.Held, last.PayIn) < float64(last.SliceNUSD)
}

// Jobs returns a customer's jobs that run, are meant to, or were just stopped for money.
func (o *Overview) Jobs(ctx context.Context, customer string) (*joulev1.ListJobsResponse, error) {
	c, err := o.customer(ctx, customer)
	if err != nil {
		return nil, err
	}
	w, err := o.workload(ctx, c, nil)
	if err != nil {
		return nil, err
	}
	out := &joulev1.ListJobsResponse{More: len(w.jobs) > jobsMax, NomadError: nomadTrouble(w.nomadErr)}
	for _, j := range w.sorted()[:min(len(w.jobs), jobsMax)] {
		shown, err := o.showJob(ctx, w, j)
		if err != nil {
			return nil, err
		}
		out.Jobs = append(out.Jobs, shown)
	}
	return out, nil
}

func (o *Overview) showJob(ctx context.Context, w *workload, j *job) (*joulev1.Job, error) {
	out := &joulev1.Job{Name: j.name, Urls: urls(j.services, w.gateways), OpenLeases: j.Open,
		CostNusdPerHour: j.cost, PriceNusdPerHour: j.price, ChargedNusd: int64(j.Charged), BudgetNusd: int64(j.Budget)}
	out.TcpAddresses, out.PrivateNames = otherAddresses(j.services, w.gateways)
	out.Condition, _ = w.judge(j)
	err := each(ctx, o, slices.Collect(maps.Keys(j.suppliers)), func(l *ledger.Ledger, id ledger.SupplierID) {
		s, _ := l.SupplierByID(id)
		out.Suppliers = append(out.Suppliers, s.Name)
	})
	slices.Sort(out.Suppliers)
	return out, err
}
