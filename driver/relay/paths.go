package relay

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// askWait bounds the wait for the gateways' distances.
	askWait = time.Second
	// unknownPath is longer than any path that a gateway names.
	unknownPath = time.Hour
)

// byPath sorts links by the round trip through their gateways to a private name (rule W13).
func byPath(ctx context.Context, links []*link, lease uint64, name string) []*link {
	asked := slices.DeleteFunc(slices.Clone(links), func(l *link) bool { return !l.measures })
	if len(links) < 2 || len(asked) == 0 {
		return links
	}
	paths := measurePaths(ctx, asked, func(ctx context.Context, l *link) (time.Duration, error) { return l.Distance(ctx, lease, name) })
	slices.SortStableFunc(links, func(a, b *link) int { return cmp.Compare(cmp.Or(paths[a], unknownPath), cmp.Or(paths[b], unknownPath)) })
	return links
}

// measurePaths asks all gateways at once. A path is the time until a gateway's answer plus the distance
// that it names. So a gateway that hasn't answered within the best path can't beat it, and a far or dead
// gateway delays nothing.
func measurePaths(ctx context.Context, links []*link, distance func(context.Context, *link) (time.Duration, error)) map[*link]time.Duration {
	type answer struct {
		link *link
		path time.Duration // 0: the gateway refused
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	answers := make(chan answer, len(links))
	for _, l := range links {
		go func() {
			onward, err := distance(ctx, l)
			if err != nil {
				answers <- answer{link: l}
				return
			}
			answers <- answer{l, time.Since(began) + onward}
		}()
	}
	paths, best := map[*link]time.Duration{}, askWait
	for range links {
		select {
		case a := <-answers:
			paths[a.link] = a.path
			best = min(best, cmp.Or(a.path, askWait))
		case <-time.After(best - time.Since(began)):
			return paths
		}
	}
	return paths
}
