package hosts

import (
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestCardsThatNoModelMatches(t *testing.T) {
	const cards = "3 × NVIDIA H100 80GB HBM3, NVIDIA GeForce RTX 4090"
	for _, tt := range []struct{ cards, prices, want string }{
		{cards, "h100=1.80,RTX 4090=0.42", ""},
		{cards, "H100=1.80,RTX4090=0.42", "NVIDIA GeForce RTX 4090"},
		{cards, "1.80", ""},
		{"", "H100=1.80", ""},
	} {
		offer, err := parseOffer(map[string]string{"gpu": tt.prices})
		if got := unlistedCards(&joulev1.HostSummary{Gpus: tt.cards, GpuPrices: offer.GetGpuPrices()}); err != nil || strings.Join(got, ",") != tt.want {
			t.Errorf("%s: got %q, %v; want %q", tt.prices, got, err, tt.want)
		}
	}
}
