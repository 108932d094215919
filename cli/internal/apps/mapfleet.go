package apps

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/mapper"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// mapFleet is the mapper.Fleet of a map's job.
type mapFleet struct {
	d       *app.Deployment
	plan    *app.Plan
	workers int // at most
}

// Workers joins the job's leases, which have the charges, with the pool's members, which have the states.
func (f *mapFleet) Workers(ctx context.Context) (all []mapper.Worker, _ error) {
	ctx, cancel := context.WithTimeout(ctx, f.d.Timeout)
	defer cancel()
	job, err := f.d.Settlement.GetJob(ctx, &joulev1.GetJobRequest{Customer: f.d.Customer.Name, Job: f.d.Name})
	if err != nil {
		return nil, err
	}
	pool, err := f.d.Settlement.GetPool(ctx, &joulev1.GetPoolRequest{Customer: f.d.Customer.Name, Job: f.d.Name})
	if err != nil {
		return nil, err
	}
	for i, t := range slices.Concat(job.OpenTasks, job.ClosedTasks) {
		w := mapper.Worker{Lease: t.LeaseId, Host: t.Host, Supplier: t.Supplier, Open: i < len(job.OpenTasks)}
		if t.WallMs > 0 {
			w.Price = float64(t.ChargedNusd) / float64(t.WallMs) * float64(time.Hour.Milliseconds())
		}
		all = append(all, w)
	}
	for _, m := range pool.Members {
		i := slices.IndexFunc(all, func(w mapper.Worker) bool { return w.Lease == m.LeaseId })
		if i < 0 { // the job lists only its newest leases
			i = len(all)
			all = append(all, mapper.Worker{Lease: m.LeaseId, Host: m.Host, Supplier: m.Supplier, Open: true})
		}
		all[i].Active = m.State == "active"
	}
	return all, nil
}

func (f *mapFleet) Offer(ctx context.Context, filter mapper.Filter) (mapper.Offer, error) {
	quote, err := f.d.QuoteWorkers(ctx, f.plan, f.workers, app.Selection(filter))
	if err != nil || len(quote.Ranking) == 0 {
		return mapper.Offer{}, err
	}
	return mapper.Offer{Room: int(quote.Room), Price: float64(quote.Ranking[0].PriceNusdPerHour)}, nil
}

func (f *mapFleet) Exclude(ctx context.Context, hosts []string) error {
	return f.d.Nomad.ExcludeHosts(ctx, f.d.Name, hosts)
}

// bestSuppliers returns the best host of each of the n best suppliers that have room, or of fewer if there are no more.
func (f *mapFleet) bestSuppliers(ctx context.Context, n int) (best []*joulev1.HostCost, _ error) {
	var others app.Selection
	for len(best) < n {
		quote, err := f.d.QuoteWorkers(ctx, f.plan, 1, others)
		if err != nil || len(quote.Ranking) == 0 {
			return best, err
		}
		best = append(best, quote.Ranking[0])
		others.NotSuppliers = append(others.NotSuppliers, quote.Ranking[0].Supplier)
	}
	return best, nil
}
