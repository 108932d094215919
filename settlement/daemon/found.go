package daemon

import (
	"context"
	"log/slog"
)

// Found writes the state of a new cluster of one server into its data directory. The configuration
// then needs no bootstrap_expect, with which the server would found another cluster if it lost its disk.
func Found(ctx context.Context, configPath string) error {
	cfg, err := Load(configPath)
	if err != nil {
		return err
	}
	cfg.BootstrapExpect, cfg.RetryJoin = 1, nil
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	_, _, stop, err := startCluster(ctx, &cfg, "", slog.New(slog.DiscardHandler), fail)
	if err != nil {
		return err
	}
	return stop()
}
