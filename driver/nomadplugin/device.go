package nomadplugin

import (
	"context"

	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/joulecloud/joule/driver/nomadplugin/devicepb"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// Device is a device plugin.
type Device interface {
	Base
	devicepb.DevicePluginServer
}

// ServeDevice serves a device plugin until the agent ends the process.
func ServeDevice(d Device) {
	goplugin.Serve(&goplugin.ServeConfig{
		HandshakeConfig: Handshake,
		Plugins:         map[string]goplugin.Plugin{"device": &devicePlugin{device: d}},
		GRPCServer:      goplugin.DefaultGRPCServer,
	})
}

type devicePlugin struct {
	goplugin.NetRPCUnsupportedPlugin
	device Device
}

func (p *devicePlugin) GRPCServer(_ *goplugin.GRPCBroker, s *grpc.Server) error {
	nomadpb.RegisterBasePluginServer(s, &baseServer{plugin: p.device})
	devicepb.RegisterDevicePluginServer(s, p.device)
	return nil
}

func (*devicePlugin) GRPCClient(_ context.Context, _ *goplugin.GRPCBroker, conn *grpc.ClientConn) (any, error) {
	return conn, nil
}
