package server

import (
	"context"
	"crypto/rand"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// rerunMark follows the group's name in the lease of a batch task that runs again, and is followed
// by the earlier allocation. In that text, servers of every version keep it.
const rerunMark = ", rerun of allocation "

func markRerun(group, earlier string) string {
	if marked := group + rerunMark + earlier; earlier != "" && len(marked) <= ledger.NomadNameBytesMax {
		return marked
	}
	return group
}

func cutRerun(marked string) (group, earlier string) {
	group, earlier, _ = strings.Cut(marked, rerunMark)
	return group, earlier
}

// submitOpen opens a lease. Nomad may learn of an earlier run, or forget it, between a host's
// request and its repeat. The ledger refuses a repeat that differs, so that takes the first's mark.
func (s *Server) submitOpen(ctx context.Context, cmd *ledger.OpenLease) (ledger.Result, error) {
	// The lease's natural key (allocation, task, invocation) makes a repeat
	// harmless. A key derived from it would keep a refusal, such as a lack of
	// funds, for an hour or more.
	res, err := s.propose(ctx, rand.Text(), cmd)
	if err == nil {
		return res, nil
	}
	repeat := *cmd
	readErr := s.node.Read(ctx, func(l *ledger.Ledger) error {
		if first, ok := l.LeaseOfInvocation(cmd.Alloc, cmd.Task, cmd.Invocation); ok {
			repeat.Group = first.Group
		}
		return nil
	})
	if readErr != nil || repeat.Group == cmd.Group {
		return res, err
	}
	return s.propose(ctx, rand.Text(), &repeat)
}
