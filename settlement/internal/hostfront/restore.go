package hostfront

import "maps"

// catchUpAfterRestore answers a link's first query for allocations at once if the client has seen a higher
// index than Nomad has for its node. The client would otherwise keep the allocations that a restore has
// lost, until one of its others changes. It returns nil if the query can go to Nomad as it is.
func (l *Link) catchUpAfterRestore(request object) (object, error) {
	seen := index(request["MinQueryIndex"])
	if seen == 0 || l.caughtUp.Load() {
		return nil, nil
	}
	current := maps.Clone(request)
	current["MinQueryIndex"], current["AllowStale"] = 0, false
	reply, err := l.nomad.query("Node.GetClientAllocs", current)
	if err != nil {
		return nil, err
	}
	l.caughtUp.Store(true)
	if index(reply["Index"]) >= seen {
		return nil, nil
	}
	reply["Index"] = seen + 1 // the client drops any lower one
	return reply, nil
}

// index reads a Raft index, which MessagePack may have as either kind of integer.
func index(v any) uint64 {
	switch n := v.(type) {
	case uint64:
		return n
	case int64:
		return uint64(max(n, 0))
	}
	return 0
}
