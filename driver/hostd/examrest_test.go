package hostd

import (
	"testing"
	"time"
)

func TestTheFirstExamsRestFollowsTheSecond(t *testing.T) {
	var rest examRest
	now := time.Unix(1e9, 0)
	rest.add(20*time.Second, now)
	if rest.until.After(now) {
		t.Errorf("the first exam can't be repeated until %v", rest.until)
	}
	rest.add(10*time.Second, now)
	rest.add(0, now.Add(time.Hour)) // a question without an exam
	if got, want := rest.until.Sub(now), measureRestFactor*30*time.Second; got != want {
		t.Errorf("got a rest of %v, want %v", got, want)
	}
}
