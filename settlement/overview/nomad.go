package overview

import (
	"context"
	"errors"

	"github.com/joulecloud/joule/settlement/nomad"
)

// askNomad puts a question to Nomad through a cache.
func askNomad[K comparable, V any](o *Overview, c *cache[K, V], key K, get func(Nomad, context.Context) (V, error)) future[V] {
	if o.src.Nomad == nil {
		return (&fetch[V]{err: nomad.ErrUnreachable}).result
	}
	return c.ask(o.timing, key, func(ctx context.Context) (V, error) { return get(o.src.Nomad, ctx) })
}

func (o *Overview) askPing() future[struct{}] {
	return askNomad(o, &o.ping, struct{}{}, func(n Nomad, ctx context.Context) (struct{}, error) { return struct{}{}, n.Ping(ctx) })
}

// askNodes asks for the ready and the paused nodes, by their hosts' names.
func (o *Overview) askNodes() future[map[string]*nomad.Node] {
	return o.nodes.ask(o.timing, struct{}{}, o.currentNodes)
}

// currentNodes is askNodes without the cache, whose answer can be half a minute old.
func (o *Overview) currentNodes(ctx context.Context) (map[string]*nomad.Node, error) {
	if o.src.Nomad == nil {
		return nil, nomad.ErrUnreachable
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	nodes, err := o.src.Nomad.Nodes(ctx)
	byHost := make(map[string]*nomad.Node, len(nodes))
	for i := range nodes {
		if !nodes[i].Down || byHost[nodes[i].Host] == nil {
			byHost[nodes[i].Host] = &nodes[i]
		}
	}
	return byHost, err
}

func (o *Overview) askUnplaced() future[[]nomad.Unplaced] {
	return askNomad(o, &o.unplaced, struct{}{}, Nomad.Unplaced)
}

func (o *Overview) askJobs(namespace string) future[map[string]*nomad.Job] {
	return askNomad(o, &o.jobs, namespace, func(n Nomad, ctx context.Context) (map[string]*nomad.Job, error) { return n.Jobs(ctx, namespace) })
}

// nomadTrouble words an error for customers and suppliers, who needn't learn Nomad's address.
func nomadTrouble(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, nomad.ErrForbidden):
		return "Nomad, which places the jobs, refuses this server's token."
	}
	return "Nomad, which places the jobs, doesn't answer."
}
