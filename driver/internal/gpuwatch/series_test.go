package gpuwatch

import (
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
)

func TestSamplesGetUnixTimes(t *testing.T) {
	const second, nowUs = 1_000_000, 1_800_000_000_000_000
	type poll struct {
		afterUs      int64
		stamps, want []uint64
	}
	for story, polls := range map[string][]poll{
		"Unix times stay": {
			{0, []uint64{nowUs - 9*second, nowUs - second}, []uint64{nowUs - second}},
			{second, []uint64{nowUs - second, nowUs + 7}, []uint64{nowUs + 7}},
		},
		"times since the boot": {
			{0, []uint64{500 * second, 499 * second, 400 * second}, []uint64{nowUs, nowUs - second}},
			{2 * second, []uint64{501 * second}, []uint64{nowUs + second}},
		},
		"an idle card's last sample is old": {
			{0, []uint64{100 * second}, []uint64{nowUs}},
			{second, []uint64{}, nil},
			{5 * second, []uint64{704 * second, 705 * second}, []uint64{nowUs + 4*second, nowUs + 5*second}},
		},
	} {
		series := Series{AfterUs: nowUs - 3*second}
		for i, p := range polls {
			samples := []gpu.Sample{}
			for _, stamp := range p.stamps {
				samples = append(samples, gpu.Sample{AtUs: stamp})
			}
			var got []uint64
			for _, sample := range series.Take(samples, time.UnixMicro(nowUs+p.afterUs)) {
				got = append(got, sample.AtUs)
			}
			if !slices.Equal(got, p.want) {
				t.Errorf("%s, poll %d: got %v, want %v", story, i+1, got, p.want)
			}
		}
	}
}
