package server

import (
	"context"
	"time"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/overview"
)

// UnfoldedOverview returns an overview for notifications, which follow each alert's cause.
func (s *Server) UnfoldedOverview() *overview.Overview {
	sources := s.overviewSources()
	sources.Unfolded = true
	return overview.New(sources)
}

func (s *Server) overviewSources() overview.Sources {
	return overview.Sources{
		Server: s.cfg.Name, PaymentPage: s.cfg.AddMoneyURL != "", Node: s.node, History: s.history, Witness: s.cfg.Witness, Nomad: s.cfg.Nomad, Cluster: s.cfg.Cluster, Services: s.cfg.Services,
		TaskLogs: s.cfg.TaskLogs, Vitals: s.cfg.Vitals, Heard: s.Heard, Gateways: s.followers.gateways.connected,
		GatewayStatuses: func() []*joulev1.GatewayStatus { return s.followers.gateways.statuses(s.node, tokensEvery) },
		TenantAlerts:    s.cfg.TenantAlerts, Stall: s.cfg.Stall, NomadProbe: s.cfg.NomadProbe, Market: s.cfg.Market, WarmImages: s.cfg.WarmImages,
		VolumesProbe: s.cfg.Volumes.Health, VolumesUsage: s.cfg.Volumes.Usage, CardKillers: s.cfg.CardKillers,
		Now: func() time.Time { return s.now() }, PastJob: s.pastJob, EndedRuns: s.cfg.EndedRuns,
		GroupOf: func(stored string) string {
			_, group := jobOf("", stored)
			group, _ = cutRerun(group)
			return group
		},
		Owed: func(ctx context.Context) (map[ledger.AccountID]ledger.NUSD, error) {
			owed, err := s.owed(node.WithConsistency(ctx, node.Stale))
			if err != nil {
				return nil, err
			}
			return owed.nusd, nil
		},
	}
}

// Figures returns the numbers behind the operators' alerts.
func (s *Server) Figures() overview.Figures { return s.overview.Figures(context.Background()) }

// ListCustomers implements SettlementServiceHandler.
func (s *Server) ListCustomers(ctx context.Context, r *joulev1.ListCustomersRequest) (*joulev1.ListCustomersResponse, error) {
	size, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	return s.overview.Customers(ctx, r.Customer, overview.Page{After: r.AfterId, Size: size})
}

// ListSuppliers implements SettlementServiceHandler.
func (s *Server) ListSuppliers(ctx context.Context, r *joulev1.ListSuppliersRequest) (*joulev1.ListSuppliersResponse, error) {
	size, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	return s.overview.Suppliers(ctx, r.Supplier, overview.Page{After: r.AfterId, Size: size})
}

// InspectHosts implements SettlementServiceHandler.
func (s *Server) InspectHosts(ctx context.Context, r *joulev1.InspectHostsRequest) (*joulev1.InspectHostsResponse, error) {
	size, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	return s.overview.Hosts(ctx, r.Supplier, r.Host, overview.Page{After: r.AfterId, Size: size})
}

// SuggestOffers implements SettlementServiceHandler.
func (s *Server) SuggestOffers(ctx context.Context, r *joulev1.SuggestOffersRequest) (*joulev1.SuggestOffersResponse, error) {
	return s.overview.Suggestions(ctx, r.Supplier, r.Host, s.GetReport)
}

// GetSupplierFunds implements SettlementServiceHandler.
func (s *Server) GetSupplierFunds(ctx context.Context, r *joulev1.GetSupplierFundsRequest) (*joulev1.SupplierFunds, error) {
	supplier, err := s.GetSupplier(ctx, &joulev1.GetSupplierRequest{Supplier: r.Supplier})
	if err != nil {
		return nil, err
	}
	funds, err := s.overview.Funds(ctx, r.Supplier)
	if err == nil {
		funds.OwedNusd = supplier.OwedNusd
	}
	return funds, err
}

// ListJobs implements SettlementServiceHandler.
func (s *Server) ListJobs(ctx context.Context, r *joulev1.ListJobsRequest) (*joulev1.ListJobsResponse, error) {
	return s.overview.Jobs(ctx, r.Customer)
}

// GetJob implements SettlementServiceHandler.
func (s *Server) GetJob(ctx context.Context, r *joulev1.GetJobRequest) (*joulev1.GetJobResponse, error) {
	job, err := s.overview.Job(ctx, r.Customer, r.Job, ledger.LeaseID(r.BeforeLease))
	if err == nil {
		s.addRunsEnd(ctx, r.Customer, job)
	}
	return job, err
}

// EstimateJob implements SettlementServiceHandler.
func (s *Server) EstimateJob(ctx context.Context, r *joulev1.EstimateJobRequest) (*joulev1.EstimateJobResponse, error) {
	needs, err := needsOfJob(r.NomadJob)
	if err != nil {
		return nil, invalid("nomad_job: %.300v", err)
	}
	if who := callerOf(ctx).id; who.Role == access.Customer { // it mustn't learn which hosts have others' images
		var customer ledger.Customer
		if err := s.node.ReadHere(func(l *ledger.Ledger) { customer, _ = l.Customer(who.Subject) }); err != nil {
			return nil, err
		}
		for _, need := range needs {
			need.Namespace = customer.Namespace
		}
	}
	return s.overview.Estimate(ctx, needs)
}

// needsOfJob reads what a job needs once its docker and podman tasks are converted.
func needsOfJob(text string) ([]*nomad.Need, error) {
	converted, err := admission.ConvertJSON(text)
	if err != nil {
		return nil, err
	}
	return nomad.ParseNeeds(converted)
}

// ListEvents implements SettlementServiceHandler.
func (s *Server) ListEvents(ctx context.Context, r *joulev1.ListEventsRequest) (*joulev1.ListEventsResponse, error) {
	return s.overview.Events(ctx, r.Customer, r.Job)
}

// GetTaskLog implements SettlementServiceHandler.
func (s *Server) GetTaskLog(ctx context.Context, r *joulev1.GetTaskLogRequest) (*joulev1.GetTaskLogResponse, error) {
	return s.overview.TaskLog(ctx, ledger.LeaseID(r.LeaseId))
}

// ListAlerts implements SettlementServiceHandler.
func (s *Server) ListAlerts(ctx context.Context, r *joulev1.ListAlertsRequest) (*joulev1.ListAlertsResponse, error) {
	cashier := callerOf(ctx).id.Role == access.Cashier
	switch {
	case r.Customer != "" && r.Supplier != "": // this also keeps a customer from a supplier's alerts, and the reverse
		return nil, invalid("customer, supplier: want at most one, got %.64q and %.64q", r.Customer, r.Supplier)
	case cashier && r.Customer+r.Supplier != "":
		return nil, forbidden("a cashier gets its own alerts, not those of %.64q", r.Customer+r.Supplier)
	case cashier:
		return s.overview.CashierAlerts(ctx)
	case r.Customer != "":
		return s.overview.CustomerAlerts(ctx, r.Customer)
	case r.Supplier != "":
		return s.overview.SupplierAlerts(ctx, r.Supplier)
	}
	return s.overview.OperatorAlerts(ctx)
}
