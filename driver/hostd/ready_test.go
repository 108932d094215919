package hostd

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestUnreadyTaskIsTold(t *testing.T) {
	for want, k := range map[string]hostapi.Pool{
		"pool.ready_http: http://127.0.0.1:8080/healthz hasn't answered 200 for 100ms: connection refused": {ReadyHTTP: "http://127.0.0.1:8080/healthz"},
		"pool.ready_file: /alloc/ready hasn't been there for 100ms: connection refused":                    {ReadyFile: "/alloc/ready"},
		`pool.ready_log: nothing has matched "listening" for 100ms: connection refused`:                    {ReadyLog: "listening"},
	} {
		r := newPoolRig(t, 3)
		r.unready, r.runner.unready = 100*time.Millisecond, errors.New("connection refused")
		r.start()
		req := pooled(1, k)
		r.run(req)
		r.told(req, "Active: took slot under epoch 3")
		st := r.told(req, want)
		if st.Pool.Ready {
			t.Errorf("got %+v, want it not ready", st.Pool)
		}
		// Then more seldom.
		st = r.told(req, strings.Replace(want, "100ms", "400ms", 1))
		faults := slices.DeleteFunc(slices.Clone(st.Notices), func(n string) bool { return !strings.HasPrefix(n, "pool.") })
		if others := len(st.Notices) - len(faults); others != 1 {
			t.Errorf("got notices %q, want one of its slot beside those of its fault", st.Notices)
		}
		after := r.unready
		for _, got := range faults { // more than two if the test was slow
			if got != strings.Replace(want, "100ms", after.String(), 1) {
				t.Errorf("got notice %q, want the one for %v", got, after)
			}
			after *= 4
		}
	}
}

// A task that was asked over HTTP is asked on. After three failures it isn't ready any more.
func TestReadinessIsLost(t *testing.T) {
	r := newPoolRig(t, 3).start()
	req := pooled(1, hostapi.Pool{ReadyHTTP: "http://127.0.0.1:8080/healthz"})
	_, p := r.run(req)
	ready := func(want bool) {
		t.Helper()
		r.hears(req, "whether it is ready", func(m *joulev1.Member) bool { return m.GetReady() == want })
	}
	asked := func(n int) {
		p.mu.Lock()
		from := p.probes
		p.mu.Unlock()
		r.await("questions", func() bool { p.mu.Lock(); defer p.mu.Unlock(); return p.probes >= from+n })
	}
	ready(true)
	for range 3 { // now and then is no fault
		p.say(errors.New("busy"))
		p.mu.Lock()
		from := p.probes
		p.mu.Unlock()
		r.await("a failure", func() bool { p.mu.Lock(); defer p.mu.Unlock(); return p.probes > from })
		p.say(nil)
		asked(2)
	}
	if st, err := r.client.Task(t.Context(), req.ID); err != nil || !st.Pool.Ready {
		t.Errorf("after single failures: got %+v, %v, want it ready", st.Pool, err)
	}
	p.say(errors.New("it answered 503 Service Unavailable"))
	ready(false)
	r.told(req, "pool.ready_http: http://127.0.0.1:8080/healthz doesn't answer 200 any more: it answered 503 Service Unavailable: the task isn't ready")
	p.say(nil)
	ready(true)
	// What it was is known to the next hostd.
	r.restart()
	ready(true)
}
