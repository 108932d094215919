package daemon

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/gateway"
)

func TestDeparture(t *testing.T) {
	const never = time.Hour
	for name, tt := range map[string]struct {
		checkEvery, requestsFor, want time.Duration
	}{
		"nobody uses it":                 {never, 0, 0},
		"requests stop soon":             {never, 2 * time.Second, 3 * time.Second},
		"requests go on":                 {never, never, leaveMax},
		"a balancer checks every second": {time.Second, 0, 3 * time.Second},
		"a balancer checks every 5 s":    {5 * time.Second, 0, leaveMax},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &departure{began: time.Now().Add(-time.Minute)}
				health, users := d.health(gateway.NewTable("run.example", gateway.DefaultLimits(), nil)), d.watch(http.NotFoundHandler())
				call := func(h http.Handler) *httptest.ResponseRecorder {
					w := httptest.NewRecorder()
					h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
					return w
				}
				if tt.checkEvery != never {
					d.passed.Store(balancerChecks)
					call(health)
				}
				if tt.requestsFor > 0 && call(users).Header().Get("Connection") != "" {
					t.Error("a connection is closed before the gateway leaves")
				}
				began, left := time.Now(), make(chan time.Duration, 1)
				go func() {
					d.leave()
					left <- time.Since(began)
				}()
				for at := 100 * time.Millisecond; at <= leaveMax; at += 100 * time.Millisecond {
					time.Sleep(100 * time.Millisecond)
					if at%tt.checkEvery == 0 && call(health).Code != http.StatusServiceUnavailable {
						t.Error("a leaving gateway passes a health check")
					}
					if at <= tt.requestsFor && call(users).Header().Get("Connection") != "close" {
						t.Error("a leaving gateway keeps a connection")
					}
				}
				if got := <-left; (got - tt.want).Abs() > quietFor/10 {
					t.Errorf("it left after %s, want %s", got, tt.want)
				}
			})
		})
	}
}
