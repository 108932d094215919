package plugin

import (
	"fmt"
	"slices"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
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
