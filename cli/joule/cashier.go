package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"

	"golang.org/x/term"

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

// browse opens a link for a person at a desktop. The link is printed too, so a failure doesn't matter.
func browse(link string) {
	if os.Getenv("DISPLAY")+os.Getenv("WAYLAND_DISPLAY") != "" && term.IsTerminal(int(os.Stdout.Fd())) {
		_ = exec.Command("xdg-open", link).Start()
	}
}
