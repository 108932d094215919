package reliability

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// outage is a new leader with the hosts "h" and "other". Times count from its start.
type outage struct {
	began           time.Time
	back, otherBack time.Duration // when each host reports
	clientBack      time.Duration // when Nomad reaches the client of h
	ignoresTask     bool
	aside           bool
	allocs          map[string]nomad.Amount
	evictedAt       time.Duration
}

const never = 100 * time.Hour

func (o *outage) Sync(context.Context) error { return nil }
func (o *outage) Hosts() []*nomad.Node {
	return []*nomad.Node{{Host: "h", Aside: o.aside, Allocs: o.allocs}, {Host: "other"}}
}

func (o *outage) Unresponsive(longerThan time.Duration) []string {
	if o.ignoresTask && time.Since(o.began) > longerThan {
		return []string{"h"}
	}
	return nil
}

func (o *outage) Reaches(_ context.Context, host string) (bool, error) {
	return host != "h" || time.Since(o.began) >= o.clientBack, nil
}

func (o *outage) Evict(context.Context, string) (int, error) {
	if o.evictedAt == never {
		o.evictedAt = time.Since(o.began)
	}
	return 1, nil
}

func (o *outage) heard(host uint32) (time.Duration, bool) {
	back := []time.Duration{o.back, o.otherBack}[host-1]
	return 0, time.Since(o.began) >= back
}

func TestT3_WhoIsLostAfterAnOutageOfTheServers(t *testing.T) {
	const quarter = 15 * time.Second
	for name, tc := range map[string]struct {
		outage
		want time.Duration
	}{
		"it died meanwhile":          {outage{back: never, clientBack: never}, 2*time.Minute + quarter},
		"its runs wait for it":       {outage{back: never, clientBack: never, aside: true, allocs: map[string]nomad.Amount{"run": {}}}, 2*time.Minute + quarter},
		"it is set aside":            {outage{back: never, clientBack: never, aside: true}, never},
		"it returns late":            {outage{back: 100 * time.Second, clientBack: 110 * time.Second}, never},
		"only other servers hear it": {outage{back: never}, never},
		"the network is still down":  {outage{back: time.Hour + time.Minute, clientBack: time.Hour + time.Minute, otherBack: time.Hour}, never},
		"its Nomad client has died":  {outage{clientBack: never, ignoresTask: true}, 5*time.Minute + 2*quarter},
		"it takes long to stop":      {outage{ignoresTask: true}, never},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			if err := w.j.submit(t.Context(), "other", &ledger.EnrollHost{Name: "other", Supplier: "s", Class: ledger.ClassCrowd, PublicKey: [32]byte{2}}); err != nil {
				t.Fatal(err)
			}
			o := &tc.outage
			o.began, o.evictedAt = time.Now(), never
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
			defer cancel()
			(&Absences{Ledger: w, View: o, Nomad: o, Heard: o.heard, Log: w.j.Log}).Run(ctx)
			if o.evictedAt != tc.want {
				t.Errorf("%s: the node is purged after %v, want %v", name, o.evictedAt, tc.want)
			}
		})
	}
}
