package mapper

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"
)

// A map leaves hosts that fail good inputs, and hosts whose results cost too much.

const (
	steerEvery = time.Second

	// A host is broken once its strikes exceed strikesMax, which takes seven in a row, and strikesRatio times those
	// of a host that succeeded. A program that fails now and then on every host doesn't get there.
	strikeWeight, strikesMax, strikesRatio = 0.05, 0.3, 4
	// suspectAfter is how many inputs, and at least a tenth of all, may fail on the only host before another one is tried.
	suspectAfter = 10

	// measuredAfter is how many results a host needs to be the yardstick for others. judgedAfter is how many those need.
	measuredAfter, judgedAfter = 30, 5
	// A host is left if a result costs betterRatio times as much as on hosts that have room for its workers,
	// or medianRatio times as much as on the median host.
	betterRatio, medianRatio = 1.2, 2
	// tooFastRatio is by how much a host may be faster than another before its unchecked results are too good to be true.
	tooFastRatio = 10
	// compareRatio bounds the price of a host that is tried in case it is faster.
	compareRatio = 3
)

// steer keeps the roster up to date, and the pool off the hosts that are left, until ctx ends.
func (ro *roster) steer(ctx context.Context) {
	tick := time.NewTicker(steerEvery)
	defer tick.Stop()
	var excluded []string
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-ro.wake:
		}
		ro.refreshing.Lock()
		ro.refresh(ctx)
		ro.refreshing.Unlock()
		ro.readmit()
		ro.chooseByCost(ctx)
		left := ro.leftHosts()
		if slices.Equal(left, excluded) {
			continue
		}
		err := ro.pool.Fleet.Exclude(ctx, left)
		if err == nil {
			excluded = left
		} else if ctx.Err() == nil {
			ro.sayOnce("exclude", fmt.Sprint("the workers can't be moved yet: ", err))
		}
	}
}

func (ro *roster) leftHosts() (names []string) {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	for name, h := range ro.hosts {
		if h.standing != used {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// set changes a host's standing, and reports whether it did. Only a catch overrides another reason to leave
// a host permanently. mu is held.
func (ro *roster) set(h *host, to standing) bool {
	if h.standing == to || h.standing == wrong || h.standing == broken && to != wrong {
		return false
	}
	h.standing = to
	if to != used {
		ro.pool.Say(fmt.Sprintf("host %s %s", h.name, to))
	}
	select {
	case ro.wake <- struct{}{}:
	default:
	}
	return true
}

// readmit takes blameless hosts back when the others have had no worker for too long.
func (ro *roster) readmit() {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	if time.Since(ro.servedAt) > ro.pool.StartLimit {
		for _, h := range ro.hosts {
			ro.set(h, used)
		}
	}
}

// rescued counts an input that succeeded on one host against the hosts that failed it.
func (ro *roster) rescued(r *route, by *host) error {
	if by == nil {
		return nil
	}
	ro.mu.Lock()
	defer ro.mu.Unlock()
	struck := slices.Clone(r.failed)
	for _, h := range r.refused {
		if h.accepted == 0 { // it isn't busy with this map's inputs
			struck = append(struck, h)
		}
	}
	for _, h := range struck {
		if h == by || by.barred() {
			continue
		}
		h.strikes += strikeWeight * (1 - h.strikes)
		isBroken := h.standing == suspected || h.strikes > strikesMax && h.strikes > strikesRatio*by.strikes
		if !isBroken || !ro.set(h, broken) {
			continue
		}
		if err := ro.out.revoke(h.name, true); err != nil {
			return err
		}
	}
	return nil
}

// seekSecondOpinion reports whether an input that has used up its tries gets one more, because only one host has
// failed it. If that host has all workers and fails many inputs, the pool moves to another one.
func (ro *roster) seekSecondOpinion(ctx context.Context, r *route) bool {
	ro.weighing.Lock()
	defer ro.weighing.Unlock()
	again, suspect := ro.weighFailure(r)
	if !suspect {
		return again
	}
	h := r.failed[0]
	offer, err := ro.pool.Fleet.Offer(ctx, Filter{NotHosts: append(ro.leftHosts(), h.name)})
	if err != nil || offer.Room == 0 {
		return false
	}
	ro.mu.Lock()
	defer ro.mu.Unlock()
	ro.set(h, suspected)
	return true
}

func (ro *roster) weighFailure(r *route) (again, suspect bool) {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	if len(r.failed) == 0 {
		return false, false
	}
	h := r.failed[0]
	if len(r.failed) > 1 {
		if h.standing == suspected { // the input is at fault
			ro.set(h, used)
		}
		return false, false
	}
	if h.barred() || ro.untriedHostRuns(r) {
		return true, false
	}
	h.unexplained++
	many := h.unexplained >= suspectAfter && h.unexplained > h.accepted/10
	all := h.unexplained == ro.total-ro.done
	suspect = !h.wasSuspected && !r.isCheck() && (many || all)
	h.wasSuspected = h.wasSuspected || suspect
	return false, suspect
}

// cost returns what an accepted result costs on a host, in nUSD times a constant: the bounds of a 95 % interval.
func (h *host) cost() (low, high float64) {
	n := float64(h.tries)
	mean := h.seconds / n
	margin := 2 * math.Sqrt(max(h.squares/n-mean*mean, 0)/n)
	perSecond := h.price * n / float64(h.accepted)
	return (mean - margin) * perSecond, (mean + margin) * perSecond
}

// move is a change of hosts that pays if the market has room for it.
type move struct {
	from     *host
	standing standing
	to       Filter
	room     int     // that it needs; 0: none
	priceMax float64 // 0: any
}

// chooseByCost leaves at most one host.
func (ro *roster) chooseByCost(ctx context.Context) {
	m := ro.proposeMove(ro.leftHosts())
	if m == nil {
		return
	}
	if m.room > 0 {
		offer, err := ro.pool.Fleet.Offer(ctx, m.to)
		if err != nil || offer.Room < m.room || m.priceMax > 0 && offer.Price > m.priceMax {
			return
		}
	}
	ro.mu.Lock()
	defer ro.mu.Unlock()
	if m.from.standing == used {
		ro.set(m.from, m.standing)
	}
}

// runsLeft returns how many times its duration so far the map will still take. A stream may go on for as long again.
func (ro *roster) runsLeft() float64 {
	t := ro.out.counts()
	done := t.Succeeded + t.Failed
	if ro.total < 0 {
		return min(time.Since(ro.began).Minutes(), 1)
	}
	return float64(ro.total-done) / float64(max(done-ro.done, 1))
}

// proposeMove returns the move away from the host whose results cost most, or nil.
func (ro *roster) proposeMove(left []string) *move {
	const worthMoving, worthComparing = 0.5, 10 // see runsLeft: new workers take about as long to start as the first did
	ro.mu.Lock()
	defer ro.mu.Unlock()
	workers := map[*host]int{}
	for _, w := range ro.workers {
		workers[ro.byLease[w.Lease]]++
	}
	var measured []*host
	var worst *host
	for _, h := range ro.hosts {
		if h.price == 0 || h.barred() {
			continue
		}
		if h.accepted >= measuredAfter {
			measured = append(measured, h)
		}
		if h.accepted >= judgedAfter && h.standing == used && workers[h] > 0 && (worst == nil || costsLess(worst, h) < 0) {
			worst = h
		}
	}
	for _, h := range measured {
		if h.standing == compared && len(measured) > 1 {
			ro.set(h, used)
			return nil // the market has room there once the pool may use it again
		}
	}
	if worst == nil || len(measured) == 0 || ro.runsLeft() < worthMoving {
		return nil
	}
	alone := len(workers) == 1 && len(measured) == 1 && measured[0] == worst
	if alone && ro.pool.Check == nil && !ro.hasCompared && ro.runsLeft() >= worthComparing {
		ro.hasCompared = true
		return &move{from: worst, standing: compared, to: Filter{NotHosts: append(left, worst.name)}, room: workers[worst], priceMax: compareRatio * worst.price}
	}
	slices.SortFunc(measured, costsLess)
	return ro.moveFrom(worst, workers, measured)
}

func costsLess(a, b *host) int {
	lowA, _ := a.cost()
	lowB, _ := b.cost()
	return cmp.Compare(lowA, lowB)
}

// moveFrom compares a host with the measured ones, which are sorted by cost; mu is held.
func (ro *roster) moveFrom(h *host, workers map[*host]int, measured []*host) *move {
	low, _ := h.cost()
	var better []string
	for _, other := range measured {
		_, high := other.cost()
		tooFast := ro.pool.Check == nil && h.seconds/float64(h.tries) > tooFastRatio*other.seconds/float64(other.tries)
		if low > betterRatio*high && !tooFast && other.standing == used {
			better = append(better, other.name)
		}
	}
	_, median := measured[len(measured)/2].cost()
	hasMedian := len(measured) >= SuppliersMin && len(measured) > len(workers)/2 // the fastest hosts are measured first
	outlier := hasMedian && len(better) > len(measured)/2 && low > medianRatio*median
	suppliers := map[string]bool{}
	for other := range workers {
		if other != h && other.standing == used {
			suppliers[other.supplier] = true
		}
	}
	switch {
	case ro.pool.Check != nil && (!outlier || len(suppliers) < SuppliersMin): // the cheapest host may be an uncaught cheat
		return nil
	case outlier:
		return &move{from: h, standing: costly}
	case len(better) > 0:
		return &move{from: h, standing: costly, to: Filter{Hosts: better}, room: workers[h]}
	}
	return nil
}
