package hostapi

import (
	"time"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// Pool is a job's pool block, which makes a task a member of its group's pool.
type Pool taskconfig.Pool

// The values of a Pool.
const (
	FenceContinue  = taskconfig.FenceContinue
	FenceStrict    = taskconfig.FenceStrict
	StandbyFrozen  = taskconfig.StandbyFrozen
	StandbyRunning = taskconfig.StandbyRunning
	PoolSlotsMax   = taskconfig.PoolSlotsMax
)

// RunningStandbys says whether members without a slot go on running.
func (p *Pool) RunningStandbys() bool { return p != nil && p.Standby == StandbyRunning }

// Strict says whether the task may run within its term only.
func (p *Pool) Strict() bool { return p != nil && p.Fence == FenceStrict }

// UnreadyLimit is how long a task that was ready may be unready before it is restarted; 0: for ever.
func (p *Pool) UnreadyLimit() (time.Duration, error) { return (*taskconfig.Pool)(p).UnreadyLimit() }

// PromoteCommand returns the program and arguments of on_promote; nil if it is a signal or missing.
func (p *Pool) PromoteCommand() []string { return (*taskconfig.Pool)(p).PromoteCommand() }

// Validate reports every fault, each with its key and value. It doesn't check the signal's name.
func (p *Pool) Validate() error { return (*taskconfig.Pool)(p).Validate() }

// PoolStatus is the current state of a pool member.
type PoolStatus struct {
	Epoch uint32 `json:"epoch,omitempty"` // of the slot that it is active in; 0: it stands by
	Ready bool   `json:"ready"`
	// Stopping: it is to be stopped, and waits for a successor or finishes its requests.
	Stopping bool `json:"stopping,omitempty"`
}

// Role returns "active" or "standby".
func (s PoolStatus) Role() string {
	if s.Epoch == 0 {
		return "standby"
	}
	return "active"
}
