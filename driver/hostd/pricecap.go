package hostd

import (
	"runtime"

	"github.com/joulecloud/joule/driver/internal/throttle"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session"
)

// capState is what hostd knows of a task whose lease has a cap. meterMu guards it.
type capState struct {
	budget     throttle.Budget
	state      meter.State // that the budget is for
	epoch      uint32
	milliCores int64 // the CPU limit that is set; 0: none
	failed     bool  // that the limit can't be set was logged
}

// cpuLimiter is a container.Proc with a cgroup. A plain process has none, and isn't throttled.
type cpuLimiter interface{ LimitCPU(milliCores int64) error }

// keepWithinCap sets the CPU limit that the lease's cap pays for, so that the host doesn't work unpaid.
// It stops a task whose traffic or disk costs far more than the cap. The caller holds meterMu.
func (t *task) keepWithinCap() {
	rec := t.record()
	if rec.Grant.Cap == nil {
		return
	}
	allowance := allowanceIn(t.meter.State, rec.Grant.Cap)
	c := &t.capped
	usage, extra := t.meter.Usage(), t.meter.ExtraUsage()
	totals := usage.Active.With(extra.Active)
	if t.meter.State == meter.Standby {
		totals = usage.Standby.With(extra.Standby)
	}
	if c.state != meter.Idle && (c.state != t.meter.State || c.epoch != usage.Epoch) {
		c.budget.Reset()
	}
	c.state, c.epoch = t.meter.State, usage.Epoch
	c.budget.Add(allowance, totals)
	if c.budget.Overdrawn(allowance) {
		t.stopSoon("stopped: its traffic and disk cost more than its price cap allows (--max-hourly)")
	}

	limit := min(c.budget.MilliCores(allowance), 1000*int64(runtime.NumCPU()))
	if rec.Request.CPUMilli > 0 && (rec.Request.CPUHardLimit || t.d.cfg.Isolation.CPUHardLimit) {
		limit = min(limit, rec.Request.CPUMilli)
	}
	t.limitCPU(max(limit, 1))
}

func allowanceIn(state meter.State, c *session.Cap) *throttle.Allowance {
	if state == meter.Standby && c.StandbyNUSDPerHour != nil {
		return &throttle.Allowance{NUSDPerHour: *c.StandbyNUSDPerHour, Prices: c.Prices}
	}
	return &throttle.Allowance{NUSDPerHour: c.NUSDPerHour, Prices: c.Prices}
}

func (t *task) limitCPU(milliCores int64) {
	limiter, ok := t.process().(cpuLimiter)
	if !ok || milliCores == t.capped.milliCores {
		return
	}
	err := limiter.LimitCPU(milliCores)
	if err == nil {
		t.capped.milliCores = milliCores
		return
	}
	if !t.capped.failed {
		t.log.Error("the task can't be throttled, and CPU time beyond its price cap isn't paid", "error", err)
	}
	t.capped.failed = true
}
