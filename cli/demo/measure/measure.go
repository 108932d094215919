// Package measure is the measuring half of `joule demo`. Each measurement puts a service
// under users and faults, compares Joule with plain Nomad or HAProxy, and writes a report.
package measure

import (
	"context"
	"io"

	"github.com/joulecloud/joule/cli/demo"
)

// Selected returns the measurement that the options ask for, or nil.
func Selected(o demo.Options) func(context.Context, demo.Options, io.Writer) error {
	switch {
	case o.Serve != "":
		return nil
	case o.Failovers > 0:
		return runFailovers
	case o.Gateway > 0:
		return runGateway
	case o.Deploys > 0:
		return runDeploys
	case o.Database > 0:
		return runDatabase
	case o.Capacity:
		return runCapacity
	}
	return nil
}
