package joulev1

import (
	"testing"
	"time"
)

func TestPercentilesOfADifference(t *testing.T) {
	now := NewAnswers()
	now.Latency.Observe(time.Hour)
	now.CountStatus(500, 1)
	before := NewAnswers().Add(now)
	for ms := range time.Duration(100) {
		now.Latency.Observe((ms + 1) * time.Millisecond)
	}
	if d, ok := now.Latency.Percentile(100); ok {
		t.Errorf("an hour counts as at most %v", d)
	}
	now.Subtract(before)
	for p, want := range map[int64]time.Duration{1: 1, 50: 50, 51: 70, 100: 100} {
		if got, _ := now.Latency.Percentile(p); got != want*time.Millisecond || len(now.Statuses) > 0 {
			t.Errorf("p%d: got %v and statuses %v, want %d ms and none", p, got, now.Statuses, want)
		}
	}
}

func TestShortAddresses(t *testing.T) {
	for _, c := range [][4]string{
		{"shop.shop.acme", "shop--shop--acme", "shop.acme", "shop--acme"},
		{"shop.shops.acme", "shop--shops--acme", "shop.shops.acme", "shop--shops--acme"},
		{"a--b.a--b.acme", "a--b-a--b-acme-12345678", "a--b.acme", "a--b-a--b-acme-12345678"}, // a--b--acme is job b's
	} {
		if address, flat := ShortAddresses(c[0], c[1]); address != c[2] || flat != c[3] {
			t.Errorf("%s: got %s and %s", c[0], address, flat)
		}
	}
}
