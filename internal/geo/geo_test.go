package geo

import (
	"math"
	"testing"
	"time"
)

func TestLeastRoundTrip(t *testing.T) {
	frankfurt, newYork, honolulu, tenerife := Point{50.1, 8.7}, Point{40.7, -74}, Point{21.3, -157.9}, Point{28.3, -16.6}
	for country, at := range map[string]Point{"DE": frankfurt, "FR": frankfurt, "US": honolulu, "ES": tenerife, "": newYork} {
		if got := LeastRoundTrip(at, country); got != 0 {
			t.Errorf("from %v to %q: got %v, want nothing to be refuted", at, country, got)
		}
	}
	// Aachen is about 6,000 km from New York.
	if got := LeastRoundTrip(newYork, "DE"); got < 45*time.Millisecond || got > 60*time.Millisecond {
		t.Errorf("from New York to Germany: got %v", got)
	}
}

func TestBadInput(t *testing.T) {
	if code, err := Country(" de"); code != "DE" || err != nil || len(countries()) != 249 {
		t.Errorf("got %q, %v, of %d countries", code, err, len(countries()))
	}
	for _, text := range []string{"", "UK", "Germany", "#"} {
		if _, err := Country(text); err == nil {
			t.Errorf("%q is a country", text)
		}
	}
	for _, coordinates := range [][]float64{nil, {1}, {91, 0}, {0, -181}, {math.NaN(), 0}} {
		if _, err := PointOf(coordinates); err == nil {
			t.Errorf("%v is a point", coordinates)
		}
	}
}
