package demo

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheDemoWaitsForTheFirstAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Prober{}
		time.AfterFunc(3*time.Second, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.answers = append(p.answers, timedAnswer{Answer{AllocID: "slow"}, time.Now()})
		})
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if a, err := p.awaitAnswer(soon); err == nil {
			t.Errorf("before the answer: got %+v", a)
		}
		if a, err := p.awaitAnswer(t.Context()); err != nil || a.AllocID != "slow" {
			t.Errorf("got %+v, %v", a, err)
		}
	})
}
