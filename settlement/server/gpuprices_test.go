package server_test

import (
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestLeaseHasThePriceOfNomadsCard(t *testing.T) {
	f := start(t)
	f.world()
	f.allocs.tasks["a1"].Devices, f.allocs.tasks["a1"].Cards = []string{"GPU-1"}, []string{"NVIDIA GeForce GT 1030"}
	// The second request repeats the first, after the models are gone.
	for i, models := range [][]*joulev1.GpuPrice{{{Model: "GT 1030", GpuNusdPerHour: 20}}, nil} {
		_, err := f.api.SetOffer(t.Context(), &joulev1.SetOfferRequest{Key: []string{"by model", "plain"}[i], Host: "h1",
			Prices: &joulev1.Prices{GpuNusdPerHour: 1800}, GpuPrices: &joulev1.GpuPrices{Models: models}})
		f.ok(err)
		if got := f.openLease(); got.LeaseId != 1 || got.Prices.GpuNusdPerHour != 20 {
			t.Errorf("got %v", got)
		}
	}
}
