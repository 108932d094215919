package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/join"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// hostSetup adapts join.Join or join.Leave to the command line.
func hostSetup(run func(context.Context, join.Options) (*joulev1.JoinedHost, error)) func(context.Context, command.JoinOptions) (*joulev1.JoinedHost, error) {
	return func(ctx context.Context, o command.JoinOptions) (*joulev1.JoinedHost, error) {
		host, err := run(ctx, join.Options(o))
		if errors.Is(err, join.ErrNotJoined) {
			err = command.Invalid(fmt.Errorf("%w: that takes `joule join INVITATION`", err))
		}
		return host, err
	}
}

func hostCluster() (servers []string, caFile string) {
	cfg, _ := hostd.Load(join.ConfigFile) // empty on a machine that is no host
	return cfg.Servers, cfg.CAFile
}
