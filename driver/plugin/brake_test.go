package plugin

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/virtualtime"
)

func TestOnlyRepeatedFailedStartsAreHeldBack(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var brake startBrake
		for i, c := range []struct{ after, want time.Duration }{{0, 0}, {0, brakePause}, {time.Second, brakePause}, {brakeWithin, 0}} {
			<-time.After(c.after)
			began := time.Now()
			brake.failed(t.Context())
			if got := time.Since(began); got != c.want {
				t.Errorf("failure %d is held back for %v, want %v", i+1, got, c.want)
			}
		}
	})
}
