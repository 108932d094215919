package cluster

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// op adapts a function to serve.
func op[In, Out any](do func(In) (Out, error)) func(context.Context, json.RawMessage) (any, error) {
	return func(_ context.Context, args json.RawMessage) (any, error) {
		var in In
		if err := json.Unmarshal(args, &in); err != nil {
			return nil, err
		}
		return do(in)
	}
}

// slotCounts is what has become of a Layout's slots.
type slotCounts struct{ Changes, AtStandbys int }

// Daemon is the part of this program that is a whole `joule server`, with the leader's duties.
func Daemon(ctx context.Context, in io.Reader, out io.Writer) error {
	dec, cfg := json.NewDecoder(in), daemon.Default()
	if err := dec.Decode(&cfg); err != nil {
		return err
	}
	var n *node.Node
	cfg.OnOpen(func(opened *node.Node) { n = opened })
	ready := make(chan error, 2)
	// Its log is made and thrown away, since that takes time too. The process ends with its input.
	go func() {
		ready <- daemon.Run(ctx, cfg, "benchmark", slog.New(slog.NewTextHandler(struct{ io.Writer }{io.Discard}, nil)), func(string) { ready <- nil })
	}()
	if err := <-ready; err != nil {
		return err
	}
	return serve(ctx, io.MultiReader(dec.Buffered(), in), out, map[string]func(context.Context, json.RawMessage) (any, error){
		"ready": op(func(any) (bool, error) { return n.Status().Leader, nil }),
		"seed": op(func(l Layout) (done bool, err error) {
			for envs := range slices.Chunk(l.commands(), seedCommands) {
				if err == nil {
					_, _, err = n.Store().Propose(ctx, wire.AppendCommandBatch(nil, &wire.CommandBatch{Time: ledger.Time(time.Now().UnixMilli()), Envelopes: envs}))
				}
			}
			return true, err
		}),
		"slots": op(func(slots int) (c slotCounts, err error) {
			err = n.Read(ctx, func(l *ledger.Ledger) error {
				for id := range ledger.SlotID(slots) {
					s, _ := l.Slot(id + 1)
					c.Changes += int(s.Epoch) - 1
					if int(s.Holder) > slots {
						c.AtStandbys++
					}
				}
				return nil
			})
			return c, err
		}),
	})
}
