package joulev1

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// HistogramBoundsMs are the upper bounds of a Histogram's buckets. One more bucket has the rest.
var HistogramBoundsMs = [...]int64{1, 2, 3, 5, 7, 10, 15, 20, 30, 50, 70, 100, 150, 200, 300, 500, 700, 1000, 1500, 2000, 3000, 5000, 10_000, 30_000, 60_000, 300_000}

// Observe counts a duration.
func (h *Histogram) Observe(d time.Duration) {
	i, _ := slices.BinarySearch(HistogramBoundsMs[:], int64((d+time.Millisecond-1)/time.Millisecond))
	*h.bucket(i)++
	h.SumUs += d.Microseconds()
}

func (h *Histogram) bucket(i int) *int64 {
	for i = min(i, len(HistogramBoundsMs)); len(h.Counts) <= i; {
		h.Counts = append(h.Counts, 0)
	}
	return &h.Counts[i]
}

// Count returns how many durations were observed.
func (h *Histogram) Count() (n int64) {
	for _, c := range h.GetCounts() {
		n += c
	}
	return n
}

// Percentile returns the bound of the bucket that has it; false if that is the last, or there is none.
func (h *Histogram) Percentile(p int64) (time.Duration, bool) {
	rank := (h.Count()*p + 99) / 100
	for i, c := range h.GetCounts() {
		rank -= c
		if rank <= 0 && c > 0 && i < len(HistogramBoundsMs) {
			return time.Duration(HistogramBoundsMs[i]) * time.Millisecond, true
		}
	}
	return 0, false
}

// Percentiles words the median and the 99th percentile: "p50 ≤ 2ms, p99 ≤ 1.5s".
func (h *Histogram) Percentiles() string {
	word := func(p int64) string {
		if d, ok := h.Percentile(p); ok {
			return fmt.Sprintf("p%d ≤ %v", p, d)
		}
		return fmt.Sprintf("p%d > 5m", p)
	}
	return word(50) + ", " + word(99)
}

func (h *Histogram) add(other *Histogram, sign int64) {
	for i, c := range other.GetCounts() {
		*h.bucket(i) += sign * c
	}
	h.SumUs += sign * other.GetSumUs()
}

// NewAnswers returns counts that are all zero.
func NewAnswers() *Answers { return &Answers{Latency: &Histogram{}, Wait: &Histogram{}} }

// CountStatus adds n answers of an HTTP status.
func (a *Answers) CountStatus(code uint32, n int64) {
	i, found := slices.BinarySearchFunc(a.Statuses, code, func(s *StatusCount, code uint32) int { return cmp.Compare(s.Code, code) })
	if !found {
		a.Statuses = slices.Insert(a.Statuses, i, &StatusCount{Code: code})
	}
	a.Statuses[i].Count += n
	if a.Statuses[i].Count == 0 {
		a.Statuses = slices.Delete(a.Statuses, i, i+1)
	}
}

// StatusList words the answers by status: "12 × 200, 1 × 404".
func (a *Answers) StatusList() string {
	var list []string
	for _, s := range a.GetStatuses() {
		list = append(list, fmt.Sprintf("%d × %d", s.Count, s.Code))
	}
	return strings.Join(list, ", ")
}

// Add adds other's counts to a, which must come from NewAnswers, and returns a.
func (a *Answers) Add(other *Answers) *Answers { return a.add(other, 1) }

// Subtract is the inverse of Add.
func (a *Answers) Subtract(other *Answers) *Answers { return a.add(other, -1) }

func (a *Answers) add(other *Answers, sign int64) *Answers {
	for _, s := range other.GetStatuses() {
		a.CountStatus(s.Code, sign*s.Count)
	}
	a.Latency.add(other.GetLatency(), sign)
	a.Wait.add(other.GetWait(), sign)
	return a
}
