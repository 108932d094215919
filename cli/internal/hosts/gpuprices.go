package hosts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
)

// parseGPUPrices reads "H100=1.80,RTX 4090=0.42" into an offer. Other cards get the highest of these
// prices, so that none is free or cheap by accident.
func parseGPUPrices(text string, req *joulev1.SetOfferRequest) error {
	req.GpuPrices = &joulev1.GpuPrices{}
	var models []ledger.GPUPrice
	for part := range strings.SplitSeq(text, ",") {
		model, price, ok := strings.Cut(part, "=")
		model = strings.TrimSpace(model)
		if !ok || model == "" {
			return frame.Invalidf("", "--gpu: must be one price, or a list like H100=1.80,RTX 4090=0.42 (got %q)", frame.Short(text))
		}
		nusd, err := money.Parse(money.USD, "--gpu", strings.TrimSpace(price))
		if err != nil {
			return err
		}
		models = append(models, ledger.GPUPrice{Model: model, Price: ledger.NUSD(nusd)})
		req.GpuPrices.Models = append(req.GpuPrices.Models, &joulev1.GpuPrice{Model: model, GpuNusdPerHour: nusd})
		req.Prices.GpuNusdPerHour = max(req.Prices.GpuNusdPerHour, nusd)
	}
	if req.Prices.GpuNusdPerHour == 0 {
		return frame.Invalidf("", "--gpu: would make every card free, including unlisted models: write --gpu 0 if you mean that (got %q)", frame.Short(text))
	}
	if err := ledger.CheckGPUPrices(models, ledger.NUSD(req.Prices.GpuNusdPerHour)); err != nil { // an invitation is used much later
		return frame.Invalidf("", "--gpu: %v", err)
	}
	return nil
}

// removedGPUPrices warns of the models that have a price of their own now, and none in a new offer.
func removedGPUPrices(old *joulev1.GpuPrices, req *joulev1.SetOfferRequest) (warnings []string) {
	for _, m := range old.GetModels() {
		kept := slices.ContainsFunc(req.GetGpuPrices().GetModels(), func(p *joulev1.GpuPrice) bool { return strings.EqualFold(p.Model, m.Model) })
		if !kept {
			warnings = append(warnings, fmt.Sprintf("--gpu replaces all models' prices: %s then costs %s USD an hour, not %s",
				m.Model, render.USDNumber(req.Prices.GpuNusdPerHour), render.USDNumber(m.GpuNusdPerHour)))
		}
	}
	return warnings
}

// gpuPricesText follows the text of an offer's prices.
func gpuPricesText(p *joulev1.GpuPrices) string {
	var parts []string
	for _, m := range p.GetModels() {
		parts = append(parts, m.Model+"="+render.USDNumber(m.GpuNusdPerHour))
	}
	if len(parts) == 0 {
		return ""
	}
	return "; gpu by model: " + strings.Join(parts, ", ")
}

// hintUnlistedCards names a host's cards that none of its models matches, as after a typing error.
func hintUnlistedCards(in *frame.Invocation, h *joulev1.HostSummary) {
	for _, card := range unlistedCards(h) {
		in.Hint("no model in --gpu matches the card %q, so it costs %s USD an hour; a model must match whole words of the card's name", card, render.USDNumber(h.GetOffer().GetGpuNusdPerHour()))
	}
}

func unlistedCards(h *joulev1.HostSummary) []string {
	models := h.GetGpuPrices().GetModels()
	_, cards, _ := strings.Cut(h.GetGpus(), " × ")
	if len(models) == 0 || cards == "" {
		return nil
	}
	return slices.DeleteFunc(strings.Split(cards, ", "), func(card string) bool {
		return slices.ContainsFunc(models, func(m *joulev1.GpuPrice) bool { return ledger.IsModel(card, m.Model) })
	})
}
