// Package nomadplugin serves a task driver to Nomad's agent. It speaks the agent's
// plugin protocol, gRPC over go-plugin, and links nothing of Nomad's: messages are
// in nomadpb, and what a driver has to do is the interface Driver.
package nomadplugin

import (
	"context"

	"github.com/hashicorp/go-hclog"
	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// Kind is the plugin name that the agent requests from go-plugin.
const Kind = "driver"

// APIVersion is the version of Nomad's driver protocol.
const APIVersion = "v0.1.0"

// Handshake lets the plugin detect that an agent started it, not a person.
var Handshake = goplugin.HandshakeConfig{
	ProtocolVersion:  2,
	MagicCookieKey:   "NOMAD_PLUGIN_MAGIC_COOKIE",
	MagicCookieValue: "e4327c2e01eabfd75a8a67adb114fb34a757d57eee7728d857a8cec6e91a7255",
}

// Serve serves a driver until the agent ends the process. The driver's context ends
// then.
func Serve(driver func(context.Context, hclog.Logger) Driver) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	// The agent copies JSON lines from stderr to its own log, with their levels.
	log := hclog.New(&hclog.LoggerOptions{Level: hclog.Trace, JSONFormat: true})
	goplugin.Serve(&goplugin.ServeConfig{
		HandshakeConfig: Handshake,
		Plugins:         map[string]goplugin.Plugin{Kind: Plugin(driver(ctx, log))},
		GRPCServer:      goplugin.DefaultGRPCServer,
		Logger:          log,
	})
}

// Plugin wraps a driver for go-plugin.
func Plugin(d Driver) goplugin.Plugin { return &grpcPlugin{driver: d} }

type grpcPlugin struct {
	goplugin.NetRPCUnsupportedPlugin
	driver Driver
}

func (p *grpcPlugin) GRPCServer(_ *goplugin.GRPCBroker, s *grpc.Server) error {
	nomadpb.RegisterBasePluginServer(s, &baseServer{plugin: p.driver})
	nomadpb.RegisterDriverServer(s, &driverServer{driver: p.driver})
	return nil
}

// GRPCClient is for tests: an agent has its own.
func (*grpcPlugin) GRPCClient(_ context.Context, _ *goplugin.GRPCBroker, conn *grpc.ClientConn) (any, error) {
	return conn, nil
}
