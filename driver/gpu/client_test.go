package gpu

import (
	"errors"
	"log/slog"
	"sync"
	"testing"
)

// A question that is asked just as a probe starts gets an answer or an error, never neither.
func TestQuestionWhileAProbeStarts(t *testing.T) {
	c := NewClient(Default(), slog.New(slog.DiscardHandler))
	failed, down := &probe{err: errors.New("it closed its socket")}, errors.New("it ended")
	var restarts sync.WaitGroup
	done := make(chan struct{})
	restarts.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				c.set(failed, nil)
				c.set(nil, down)
			}
		}
	})
	defer restarts.Wait()
	defer close(done)

	for i := range 100_000 {
		if _, err := c.ask(t.Context(), Request{Inventory: true}); !errors.Is(err, ErrDown) {
			t.Fatalf("question %d: got %v, want %v", i, err, ErrDown)
		}
	}
}
