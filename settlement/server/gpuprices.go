package server

import (
	"context"
	"errors"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func ledgerGPUPrices(p *joulev1.GpuPrices) *[]ledger.GPUPrice {
	if p == nil {
		return nil
	}
	var models []ledger.GPUPrice
	for _, m := range p.Models {
		models = append(models, ledger.GPUPrice{Model: m.GetModel(), Price: ledger.NUSD(m.GetGpuNusdPerHour())})
	}
	return &models
}

// openWithCards opens a lease, and names its cards if the host has prices by model. Other leases
// must start during a rolling upgrade, in which older servers don't know that command.
func (s *Server) openWithCards(ctx context.Context, host ledger.HostID, cmd *ledger.OpenLease, cards []string) (ledger.Result, error) {
	if len(cards) == 0 {
		return s.submitOpen(ctx, cmd)
	}
	first, second := *cmd, *cmd
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		if len(l.GPUPrices(host)) > 0 {
			first.Cards = cards
		} else {
			second.Cards = cards
		}
		return nil
	}); err != nil {
		return ledger.Result{}, err
	}
	res, err := s.submitOpen(ctx, &first)
	if refused, ok := errors.AsType[*ledger.Error](err); ok && refused.Code == ledger.CodeConflict {
		return s.submitOpen(ctx, &second) // the host repeats a request from before its offer changed
	}
	return res, err
}
