package container

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
)

func TestADownloadReportsItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var notes []string
		report := pullProgress("the image", func(text string) { notes = append(notes, text) })
		for second := range int64(15) {
			time.Sleep(time.Second)
			arrived := (min(second, 7) + 1) * 10 << 20
			report(image.Progress{Layers: 2, Bytes: 1000 << 20, BytesDone: 100<<20 + arrived, Arrived: arrived})
		}
		time.Sleep(progressEvery)
		report(image.Progress{Arrived: 80 << 20, Waits: errors.New("429")})
		want := []string{
			"Downloading the image: 110.0 MiB of 1000.0 MiB, 10.0 MiB/s, after 1s",
			"Downloading the image: 180.0 MiB of 1000.0 MiB, 10.0 MiB/s, after 8s",
			"Downloading the image: 180.0 MiB of 1000.0 MiB, 0.0 MiB/s, after 15s",
			"Downloading the image: waiting for its server (429), after 22s",
		}
		if !slices.Equal(notes, want) || hostapi.CodeOf(notes[0]) != hostapi.EventDownload {
			t.Errorf("got %q", notes)
		}
	})
}

func TestAnImageForANewerDriverIsRefused(t *testing.T) {
	gpu := []string{"GPU-a"}
	for name, tt := range map[string]struct {
		req     hostapi.StartRequest
		refused bool
	}{
		"an older major version": {hostapi.StartRequest{Devices: gpu, HostCUDA: "12.9"}, true},
		"an older minor version": {hostapi.StartRequest{Devices: gpu, HostCUDA: "13.0"}, false},
		"an unknown driver":      {hostapi.StartRequest{Devices: gpu}, false},
		"no GPU":                 {hostapi.StartRequest{HostCUDA: "12.9"}, false},
		"turned off":             {hostapi.StartRequest{Devices: gpu, HostCUDA: "12.9", Env: map[string]string{"NVIDIA_DISABLE_REQUIRE": "true"}}, false},
	} {
		if err := checkCUDA(&tt.req, []string{"NVIDIA_REQUIRE_CUDA=cuda>=13.1"}); errors.Is(err, ErrUnsuited) != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
