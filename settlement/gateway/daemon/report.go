package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/provision"
)

const (
	probeEvery = 10 * time.Second
	// settingsBytesMax leaves room for the probe in a message of 64 KiB.
	settingsBytesMax = 60 << 10
)

// startReports keeps what the gateway tells the servers about itself current, until stop is called.
func startReports(ctx context.Context, cfg *Config, prober *gateway.Prober, log *slog.Logger) (_ *atomic.Pointer[joulev1.GatewayLoads], stop func()) {
	report := new(atomic.Pointer[joulev1.GatewayLoads])
	settings := cfg.watchSettings(log)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(probeEvery)
		defer tick.Stop()
		for ctx.Err() == nil {
			report.Store(&joulev1.GatewayLoads{Probe: prober.Probe(ctx), Settings: settings()})
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	return report, func() { cancel(); running.Wait() }
}

// watchSettings returns a function that packs the configuration with which the gateway has started, and
// the present content of the files that it names. That function returns nil if it can't.
func (c *Config) watchSettings(log *slog.Logger) func() *joulev1.GatewayFiles {
	config, err := provision.ReadConfig(c.path)
	if err != nil { // the configuration isn't from a file
		return func() *joulev1.GatewayFiles { return nil }
	}
	var warn sync.Once
	return func() *joulev1.GatewayFiles {
		packed, err := config.PackGateway()
		if size := proto.Size(packed); size > settingsBytesMax {
			err = fmt.Errorf("with their files they have %d bytes, at most %d", size, settingsBytesMax)
		}
		if err != nil {
			warn.Do(func() { log.Warn("the servers' backups don't get this gateway's settings: keep a copy", "error", err) })
			return nil
		}
		return packed
	}
}
