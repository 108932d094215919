package hostd

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
)

func TestSellBlock(t *testing.T) {
	const head = "data_dir = \"/x\"\nservers = [\"https://s1:7433\"]\nsell {\n"
	for _, bad := range [][2]string{{"cores", "0"}, {"memory", `"48"`}, {"memory", `"0GiB"`}, {"gpus", `["0"]`}, {"when", `"20-8"`}, {"when", `"08:00-08:00"`}} {
		_, err := load(t, head+bad[0]+" = "+bad[1]+"\n}\n")
		if err == nil || !strings.Contains(err.Error(), "sell."+bad[0]) || !strings.Contains(err.Error(), "got "+strings.Trim(bad[1], "[]")) {
			t.Errorf("%s: got %v", bad, err)
		}
	}
	if cfg, err := load(t, head+"gpus = []\n}\n"); err != nil || cfg.Sell.GPUs == nil {
		t.Errorf("an empty list must sell no GPU: got %#v, %v", cfg.Sell, err)
	}
}

func TestSellLimitsMemory(t *testing.T) {
	r := newRig(t)
	r.cfg.Sell.MemoryMiB = 100
	r.start()
	for i, tt := range []struct {
		memory, most int64
		refused      bool
	}{{60, 0, false}, {41, 0, true}, {10, 41, true}, {10, hostapi.NoLimit, true}, {40, 0, false}} {
		req := request(i + 1)
		req.MemoryMiB, req.MemoryMax = tt.memory, tt.most
		if _, err := r.client.Start(t.Context(), req); isCode(err, hostapi.ErrRefused) != tt.refused {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestTasksNeedTheMachinesMemory(t *testing.T) {
	r := newRig(t)
	r.machine = &owner.Machine{MemoryMiB: 100}
	r.start()
	for i, tt := range []struct {
		memory  int64
		refused bool
	}{{512_000, true}, {60, false}, {41, true}, {40, false}} {
		req := request(i + 1)
		req.MemoryMiB = tt.memory
		if _, err := r.client.Start(t.Context(), req); isCode(err, hostapi.ErrRefused) != tt.refused {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
