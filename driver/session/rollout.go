package session

import (
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Rollout is what a job says about starting and stopping a pool's member; host.proto explains
// each field.
type Rollout struct {
	AwaitReady  bool          `json:"await_ready,omitempty"`
	MinHealthy  time.Duration `json:"min_healthy_ns"`
	Trial       bool          `json:"trial,omitempty"`
	Start       time.Duration `json:"start_ns"`
	KillTimeout time.Duration `json:"kill_timeout_ns"`
	Overtime    time.Duration `json:"overtime_ns"`
}

func rollout(r *joulev1.Rollout) *Rollout {
	if r == nil {
		return nil
	}
	const yearMs = 365 * 24 * 3_600_000 // so that no sum with a moment overflows
	ms := func(n uint64) time.Duration { return time.Duration(min(n, yearMs)) * time.Millisecond }
	return &Rollout{AwaitReady: r.AwaitReady, MinHealthy: ms(r.MinHealthyMs), Trial: r.Trial, Start: ms(r.StartMs),
		KillTimeout: ms(r.KillTimeoutMs), Overtime: ms(r.OvertimeMs)}
}
