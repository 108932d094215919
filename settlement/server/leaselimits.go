package server

import (
	"context"
	"fmt"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/nomad"
)

// limitLease holds a new lease to what its host has proved (rule H1), and to its job's price cap (rule H4).
func (s *Server) limitLease(ctx context.Context, cmd *ledger.OpenLease, task *nomad.Task) error {
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		if opened, repeat := l.LeaseByKey(cmd.Alloc, cmd.Task, cmd.Invocation); repeat {
			cmd.Resources.MilliCores, cmd.StandbyCap = opened.Resources.MilliCores, opened.StandbyCap
			return nil
		}
		if cmd.Cap != 0 && cmd.Slots > 0 && l.Revision() >= ledger.RevisionDollars { // older servers don't know this cap
			cmd.StandbyCap = ledger.NUSD(task.Cap.Standby)
		}
		host, _ := l.Host(cmd.Host)
		record, _ := l.HostRecord(host.ID)
		maxMilliCores, maxMemoryMiB := s.cfg.Market.Cap(&record)
		cmd.Resources.MilliCores = min(cmd.Resources.MilliCores, maxMilliCores)
		switch {
		case record.Quarantine == ledger.Quarantined:
			return refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "host %q is quarantined", host.Name)
		case cmd.Resources.MemoryMiB > maxMemoryMiB || host.OpenMemoryMiB >= uint64(maxMemoryMiB):
			// The task itself isn't added to the others: after a restart, its last lease may still be open.
			return refuse(joulev1.ErrorReason_ERROR_REASON_WRONG_NODE, "host %q has proved memory for %d MiB of tasks: it has %d, and this task needs %d",
				host.Name, maxMemoryMiB, host.OpenMemoryMiB, cmd.Resources.MemoryMiB)
		}
		if err := checkLocation(l, &host, task); err != nil {
			return err
		}
		if model := unreportedCard(&record, task.Cards); model != "" {
			return refuse(joulev1.ErrorReason_ERROR_REASON_WRONG_NODE, "Nomad gives the task a %q, but NVML on host %q hasn't reported that card", model, host.Name)
		}
		active, standby := market.OfferedPrice(l, &host, task)
		return checkCap(host.Name, task.Cap, active, standby)
	})
}

// addAllowances tells the host what a lease's caps leave for the usage that it measures (rule U10).
func (s *Server) addAllowances(ctx context.Context, out *joulev1.OpenLeaseResponse) error {
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		lease, _ := l.Lease(ledger.LeaseID(out.LeaseId))
		out.AllowanceNusdPerHour = new(int64(ledger.Allowance(lease.Cap, lease.Resources, lease.Prices)))
		if lease.StandbyCap != 0 {
			out.StandbyAllowanceNusdPerHour = new(int64(ledger.StandbyAllowance(lease.Cap, lease.StandbyCap, lease.StandbyPercent, lease.Resources, lease.Prices)))
		}
		return nil
	})
}

// unreportedCard returns the model of a card that is missing from a measured host's record, or "".
func unreportedCard(record *ledger.HostRecord, models []string) string {
	if record.MeasuredAt == 0 && len(record.GPUs) == 0 {
		return ""
	}
	reported := slices.Clone(record.GPUs)
	for _, model := range models {
		at := slices.IndexFunc(reported, func(card ledger.GPUCard) bool { return card.Model == model })
		if at < 0 {
			return model
		}
		reported = slices.Delete(reported, at, at+1)
	}
	return ""
}

// recheckLease closes a lease whose supplier raised its prices or changed its host's country between
// limitLease and the opening.
func (s *Server) recheckLease(ctx context.Context, host *ledger.Host, id ledger.LeaseID, task *nomad.Task) error {
	hasCap, hasCountry := task.Cap != (nomad.PriceCap{}), task.Location.Countries != ""
	if !hasCap && !hasCountry {
		return nil
	}
	var refusal error
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		if hasCountry {
			refusal = checkLocation(l, host, task)
		}
		if hasCap && refusal == nil {
			lease, _ := l.Lease(id)
			active, standby := market.LeasePrice(&lease, task.Demand)
			refusal = checkCap(host.Name, task.Cap, active, standby)
		}
		return nil
	})
	if err != nil || refusal == nil {
		return err
	}
	_, err = s.propose(ctx, derivedKey("close", host.Name, fmt.Sprint(id)), &ledger.CloseLease{Lease: id, Reason: ledger.CloseNotRun, Host: host.ID})
	if err != nil {
		return err
	}
	return refusal
}

func checkCap(host string, limit nomad.PriceCap, active, standby float64) error {
	if limit.Allows(active, standby) {
		return nil
	}
	price, most, state := active, limit.Active, ""
	if limit.Allows(active, 0) {
		price, most, state = standby, limit.Standby, " on standby"
	}
	return refuse(joulev1.ErrorReason_ERROR_REASON_TOO_DEAR, "host %q asks %s an hour for this task%s, and %s is %s (--max-hourly)",
		host, money.Format(money.USD, int64(min(price, 1<<62))), state, nomad.AboveCapWords, money.Format(money.USD, most))
}
