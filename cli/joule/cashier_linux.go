package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/settlement/cashier/daemon"
	"github.com/joulecloud/joule/settlement/client"
)

func runCashier(ctx context.Context, configPath string, check bool) error {
	client.UseProxy(false) // HTTPS_PROXY is for the payment providers
	cfg, err := daemon.Load(configPath)
	if err != nil {
		return command.Invalid(err)
	}
	d, err := daemon.New(cfg)
	if err != nil {
		return command.Invalid(err)
	}
	if check {
		return nil
	}
	endByItsFaults()
	return d.Run(ctx, slog.New(slog.NewTextHandler(os.Stderr, nil)))
}
