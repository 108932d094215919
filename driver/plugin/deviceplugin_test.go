package plugin

import (
	"fmt"
	"slices"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/devicepb"
)

func TestOnlyUsableGPUsAreOffered(t *testing.T) {
	var got []string
	for _, g := range slices.Concat(deviceGroups(nil), deviceGroups(&hostapi.GPUInfo{WithoutSpec: []string{"new"}, Devices: []hostapi.GPUDevice{
		{UUID: "a", Model: "H100", MemoryMiB: new(uint64(90))}, {UUID: "b", Model: "H100", MemoryMiB: new(uint64(80))},
		{UUID: "kept", Model: "H100", Withheld: "isn't for sale"}, {UUID: "new", Model: "H100"},
		{UUID: "divided", Model: "H100", MIG: new(true)}, {UUID: "part", Model: "H100", Parent: "divided"}, {UUID: "nameless"},
	}})) {
		got = append(got, fmt.Sprintf("%d %s %d", len(g.Devices), g.DeviceName, g.Attributes["memory"].GetIntVal()))
	}
	if want := []string{"2 H100 80", "1 H100 MIG 0", "1 unknown 0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAWithdrawnCardIsUnhealthyUntilItReturns(t *testing.T) {
	var last []*devicepb.DeviceGroup
	for _, step := range []struct {
		forSale []string
		want    string
	}{{[]string{"a", "b"}, "a:true b:true "}, {[]string{"b"}, "b:true a:false "}, {nil, "b:false a:false "}, {[]string{"a"}, "a:true b:false "}} {
		info := &hostapi.GPUInfo{}
		for _, uuid := range step.forSale {
			info.Devices = append(info.Devices, hostapi.GPUDevice{UUID: uuid, Model: "H100"})
		}
		last = withWithdrawn(deviceGroups(info), last)
		got := ""
		for _, card := range last[0].Devices {
			got += fmt.Sprintf("%s:%v ", card.ID, card.Healthy)
		}
		if len(last) != 1 || got != step.want {
			t.Errorf("with %q: got %q in %d groups, want %q in one", step.forSale, got, len(last), step.want)
		}
	}
}
