package relay

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBandwidthIsSharedByAllStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit, began := newBandwidth(1_000_000), time.Now()
		var streams sync.WaitGroup
		for range 4 {
			streams.Go(func() { limit.wait(0, 2_500_000) })
			streams.Go(func() { limit.wait(2_500_000, 0) })
		}
		streams.Wait()
		if took := time.Since(began).Round(time.Second); took != 10*time.Second {
			t.Errorf("10 MB each way at 1 MB/s took %v of virtual time", took)
		}
	})
}
