package plugin

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"github.com/joulecloud/joule/driver/nomadplugin"
)

// Serve is the plugin's process: it serves Nomad's agent until that tells it to
// end. It outlives an agent that is killed, whose successor finds it and goes on
// with it. Its log's other end is gone then, and a write there must not end it:
// every task that the agent was about to give it would fail.
func Serve() {
	// Caught, not ignored: processes that we start would inherit that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if filepath.Base(os.Args[0]) == DeviceProgram {
		nomadplugin.ServeDevice(&devicePlugin{})
		return
	}
	nomadplugin.Serve(func(ctx context.Context, log hclog.Logger) nomadplugin.Driver { return New(ctx, log) })
}
