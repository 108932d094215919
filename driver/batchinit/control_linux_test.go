package batchinit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestInitWaitsOnlyWhileATransferMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &listener{progress: make(chan struct{}, 1)}
		began := time.Now()
		time.AfterFunc(time.Minute, func() { l.progress <- struct{}{} })
		if l.await(l.start, idleTimeout) || time.Since(began) != time.Minute+idleTimeout {
			t.Errorf("gave up after %v, want %v after the last progress", time.Since(began), idleTimeout)
		}
	})
}
