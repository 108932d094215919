package reliability

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	absentEvery = 15 * time.Second
	// returnWithin is how long hosts get to report after an outage of the servers or their network.
	returnWithin = 2 * time.Minute
	// respondWithin is how long a host's Nomad client may ignore an allocation.
	respondWithin = 5 * time.Minute
	// heardWithin is the silence up to which a host counts as connected.
	heardWithin = 5 * time.Second
)

// NodeView is the part of nomadstate.Mirror that Absences reads.
type NodeView interface {
	Sync(ctx context.Context) error
	Hosts() []*nomad.Node
	Unresponsive(longerThan time.Duration) []string
}

// Nodes is the part of nomad.Client that Absences uses.
type Nodes interface {
	Reaches(ctx context.Context, host string) (bool, error)
	Evict(ctx context.Context, host string) (nodes int, err error)
}

// Absences is a duty of the leader that takes the place of Nomad's heartbeat timers, which would also run out
// while the settlement servers are down. It purges the nodes that package evict can't know to be lost: those
// of hosts that died before this server started, and those whose Nomad client has died while hostd runs.
type Absences struct {
	Ledger Node
	View   NodeView
	Nomad  Nodes
	Heard  func(host uint32) (silent time.Duration, ever bool)
	Log    *slog.Logger

	hearingSince time.Time       // since when this leader has heard some host without a pause
	missed       map[string]bool // the hosts that Nomad didn't reach in the last round
}

// Run purges lost nodes until ctx ends.
func (a *Absences) Run(ctx context.Context) {
	a.hearingSince, a.missed = time.Now(), nil
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(absentEvery):
		}
		if err := a.round(ctx); err != nil {
			a.Log.DebugContext(ctx, "can't look for lost nodes", "error", err) // `joule status` reports Nomad's state
		}
	}
}

func (a *Absences) round(ctx context.Context) error {
	missedBefore := a.missed
	a.missed = map[string]bool{}
	suspects, err := a.suspects(ctx)
	errs := []error{err}
	for _, host := range suspects {
		reached, err := a.Nomad.Reaches(ctx, host)
		errs = append(errs, err)
		if reached || err != nil {
			continue
		}
		if !missedBefore[host] {
			a.missed[host] = true
			continue
		}
		nodes, err := a.Nomad.Evict(ctx, host)
		errs = append(errs, err)
		if nodes > 0 {
			a.Log.WarnContext(ctx, "Nomad doesn't reach a host's client, and replaces its work", "host", host)
		}
	}
	return errors.Join(errs...)
}

// suspects returns the hosts whose nodes may be lost. It returns none until hosts have had time to return.
func (a *Absences) suspects(ctx context.Context) ([]string, error) {
	if err := a.View.Sync(ctx); err != nil {
		a.hearingSince = time.Now() // their clients couldn't connect meanwhile
		return nil, err
	}
	nodes := a.View.Hosts()
	ids := make([]ledger.HostID, len(nodes))
	err := a.Ledger.ReadHere(func(l *ledger.Ledger) {
		for i, node := range nodes {
			host, _ := l.Host(node.Host)
			ids[i] = host.ID
		}
	})
	if err != nil {
		return nil, err
	}
	var suspects []string
	hearsAny := false
	for i, node := range nodes {
		silent, ever := a.Heard(uint32(ids[i]))
		hearsAny = hearsAny || ever && silent < heardWithin
		isEmptied := node.Aside && len(node.Allocs) == 0 // a node whose runs wait for its host is set aside too
		if !ever && node.Pause == nil && !isEmptied {
			suspects = append(suspects, node.Host)
		}
	}
	if !hearsAny {
		a.hearingSince = time.Now()
	}
	if time.Since(a.hearingSince) < returnWithin {
		return nil, nil
	}
	suspects = append(suspects, a.View.Unresponsive(respondWithin)...)
	slices.Sort(suspects)
	return slices.Compact(suspects), nil
}
