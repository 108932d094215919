package plugin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/devicepb"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// DeviceProgram is the name under which the driver's program is a device plugin.
const DeviceProgram = "nomad-device-joule"

// devicePlugin offers Nomad the GPUs that hostd would give to a task. It names them as NVIDIA's
// plugin does, so that jobs run with either.
type devicePlugin struct {
	devicepb.UnimplementedDevicePluginServer
	hostd atomic.Pointer[hostapi.Client]
}

func (*devicePlugin) PluginInfo() *nomadpb.PluginInfoResponse {
	info := pluginInfo()
	info.Type, info.Name = nomadpb.PluginType_DEVICE, Name+"-gpu"
	return info
}

func (*devicePlugin) ConfigSchema() *nomadpb.Spec { return configSpec() }

func (p *devicePlugin) SetConfig(c *nomadpb.SetConfigRequest) error {
	var cfg Config
	if len(c.MsgpackConfig) > 0 {
		if err := nomadplugin.Decode(c.MsgpackConfig, &cfg); err != nil {
			return fmt.Errorf("decode plugin config: %w", err)
		}
	}
	cfg.StartHostd = false // the driver does
	set, err := cfg.resolve()
	if err == nil {
		p.hostd.Store(hostapi.NewClient(set.socket))
	}
	return err
}

// Fingerprint sends the GPUs at once, since the agent's start waits for that, and then each change.
// While hostd is away they stay as they were: the unhealthy driver keeps tasks off.
func (p *devicePlugin) Fingerprint(_ *devicepb.FingerprintRequest, stream devicepb.DevicePlugin_FingerprintServer) error {
	hostd := p.hostd.Load()
	if hostd == nil {
		return errNotConfigured
	}
	var last *devicepb.FingerprintResponse
	for {
		ctx, cancel := context.WithTimeout(stream.Context(), fingerprintWait)
		info, err := hostd.Host(ctx)
		cancel()
		next := &devicepb.FingerprintResponse{DeviceGroup: withWithdrawn(deviceGroups(info.GPU), last.GetDeviceGroup())}
		if last == nil || err == nil && !proto.Equal(next, last) {
			if err := stream.Send(next); err != nil {
				return err
			}
			last = next
		}
		if !machine.Sleep(stream.Context(), fingerprintEvery) {
			return nil
		}
	}
}

// deviceGroups groups the GPUs for sale by model. A group's memory is its smallest card's.
func deviceGroups(info *hostapi.GPUInfo) (groups []*devicepb.DeviceGroup) {
	if info == nil {
		return nil
	}
	for _, d := range info.Devices {
		if d.Withheld != "" || slices.Contains(info.WithoutSpec, d.UUID) || d.MIG != nil && *d.MIG {
			continue
		}
		model := d.NameInNomad()
		i := slices.IndexFunc(groups, func(g *devicepb.DeviceGroup) bool { return g.DeviceName == model })
		if i < 0 {
			i, groups = len(groups), append(groups, &devicepb.DeviceGroup{Vendor: "nvidia", DeviceType: "gpu", DeviceName: model,
				Attributes: map[string]*nomadpb.Attribute{"driver_version": textAttr(info.DriverVersion)}})
		}
		g := groups[i]
		if d.Compute != "" {
			g.Attributes["compute_capability"] = textAttr(d.Compute)
		}
		g.Devices = append(g.Devices, &devicepb.DetectedDevice{ID: d.UUID, Healthy: true})
		if least := g.Attributes["memory"]; d.MemoryMiB != nil && (least == nil || int64(*d.MemoryMiB) < least.GetIntVal()) {
			g.Attributes["memory"] = intAttr(int64(*d.MemoryMiB))
			g.Attributes["memory"].Unit = "MiB"
		}
	}
	return groups
}

// withWithdrawn adds the cards that are no longer for sale, as unhealthy ones. Leaving them out isn't enough:
// Nomad ignores a fingerprint without devices, and would go on assigning a host's last card.
func withWithdrawn(groups, before []*devicepb.DeviceGroup) []*devicepb.DeviceGroup {
	for _, old := range before {
		i := slices.IndexFunc(groups, func(g *devicepb.DeviceGroup) bool { return g.DeviceName == old.DeviceName })
		if i < 0 {
			i = len(groups)
			groups = append(groups, &devicepb.DeviceGroup{Vendor: old.Vendor, DeviceType: old.DeviceType, DeviceName: old.DeviceName, Attributes: old.Attributes})
		}
		for _, card := range old.Devices {
			if !slices.ContainsFunc(groups[i].Devices, func(d *devicepb.DetectedDevice) bool { return d.ID == card.ID }) {
				groups[i].Devices = append(groups[i].Devices, &devicepb.DetectedDevice{ID: card.ID})
			}
		}
	}
	return groups
}

// Reserve only tells the driver which GPUs a task has got. hostd checks them and passes them in.
func (*devicePlugin) Reserve(_ context.Context, req *devicepb.ReserveRequest) (*devicepb.ReserveResponse, error) {
	return &devicepb.ReserveResponse{ContainerRes: &devicepb.ContainerReservation{Envs: map[string]string{gpu.VisibleEnv: strings.Join(req.DeviceIds, ",")}}}, nil
}

// Stats sends nothing: a GPU's use is in its lease's records.
func (*devicePlugin) Stats(_ *devicepb.StatsRequest, stream devicepb.DevicePlugin_StatsServer) error {
	<-stream.Context().Done()
	return nil
}
