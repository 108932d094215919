package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/relay"
	"github.com/joulecloud/joule/driver/release"
)

func runRelay(ctx context.Context, configPath string, check bool) error {
	cfg, err := hostd.Load(configPath)
	if err != nil {
		return command.Invalid(err)
	}
	if check {
		return nil
	}
	if _, err := hostd.PublicKey(cfg.DataDir); err != nil { // creates the key if hostd hasn't yet
		return err
	}
	key, err := hostd.ReadKey(cfg.DataDir)
	if err != nil {
		return err
	}
	endByItsFaults()
	return relay.Run(ctx, relay.Config{DataDir: cfg.DataDir, Socket: cfg.Socket, Key: key, Version: release.Version(),
		StandIn: os.Args[0] == hostapi.StandInName, Bandwidth: cfg.Sell.Bandwidth}, logger(slog.LevelInfo))
}
