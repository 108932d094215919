package throttle

import (
	"testing"

	"github.com/joulecloud/joule/settlement/dimension"
)

// twoCores pays for two cores, or for 4 GiB of traffic an hour.
var twoCores = &Allowance{NUSDPerHour: 80e6, Prices: dimension.Prices{dimension.CPU: 40e6, dimension.Traffic: 20e6}}

// task uses what the limit allows, checkpoint by checkpoint.
type task struct {
	budget Budget
	totals dimension.Totals
}

func newTask() *task {
	k := &task{}
	k.budget.Add(twoCores, k.totals)
	return k
}

func (k *task) run(seconds int, wantedMilliCores int64, bytesPerSecond uint64) {
	const checkpointMs = 2000
	for range seconds * 1000 / checkpointMs {
		k.totals[dimension.Base] += checkpointMs
		k.totals[dimension.CPU] += uint64(min(wantedMilliCores, k.budget.MilliCores(twoCores))) * checkpointMs / 1000
		k.totals[dimension.Traffic] += bytesPerSecond * checkpointMs / 1000
		k.budget.Add(twoCores, k.totals)
	}
}

// usedShare is the cost of the task's usage, as a share of its allowance so far.
func (k *task) usedShare() float64 {
	cost := 40e6*float64(k.totals[dimension.CPU])/3.6e6 + 20e6*float64(k.totals[dimension.Traffic])/(1<<30)
	return cost / (80e6 * float64(k.totals[dimension.Base]) / 3.6e6)
}

func TestU10_ABusyTaskUsesItsAllowanceAndNoMore(t *testing.T) {
	k := newTask()
	k.run(600, 100, 0)
	if got := k.budget.MilliCores(twoCores); got < 64_000 {
		t.Errorf("after ten idle minutes the limit is %d millicores, want room for a burst", got)
	}
	for range 1800 {
		k.run(2, 64_000, 0)
		if k.usedShare() > 1.000001 {
			t.Fatalf("after %d ms the host has worked unpaid: %.4f of the allowance", k.totals[dimension.Base], k.usedShare())
		}
	}
	if k.usedShare() < 0.999 {
		t.Errorf("the task got only %.4f of its allowance", k.usedShare())
	}
}

func TestU10_TrafficTakesThePlaceOfCPUTime(t *testing.T) {
	k := newTask()
	k.run(3600, 64_000, 2<<30/3600)
	if got := k.budget.MilliCores(twoCores); got < 990 || got > 1010 || k.usedShare() > 1.002 || k.budget.Overdrawn(twoCores) {
		t.Errorf("with half of the allowance for traffic: %d millicores, and %.4f of the allowance", got, k.usedShare())
	}
	k.run(2, 0, 1<<30)
	if !k.budget.Overdrawn(twoCores) {
		t.Error("half an hour's allowance in two seconds doesn't stop the task")
	}
}

func TestTotalsAfterARestartAreNoDebt(t *testing.T) {
	var b Budget
	b.Add(twoCores, dimension.Totals{dimension.Base: 1000, dimension.Traffic: 1 << 40})
	if b.Overdrawn(twoCores) || b.MilliCores(twoCores) != 2000 {
		t.Errorf("got a limit of %d millicores", b.MilliCores(twoCores))
	}
}

func TestU10_AHighCapBuysNoFreeTraffic(t *testing.T) {
	generous := &Allowance{NUSDPerHour: 100e9, Prices: twoCores.Prices}
	var b Budget
	b.Add(generous, dimension.Totals{})
	b.Add(generous, dimension.Totals{dimension.Base: 1000, dimension.Traffic: 5 << 30})
	if !b.Overdrawn(generous) {
		t.Error("a task that has paid for 0.03 USD of usage may have 0.10 USD of traffic")
	}
}
