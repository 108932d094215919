package server_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// drains notes what Nomad is asked to do with hosts. err is its answer; a host without a
// node is h2.
type drains struct {
	asked []string
	err   error
}

func (d *drains) Drain(_ context.Context, host string, deadline time.Duration) (int, error) {
	return d.note(fmt.Sprintf("drain %s within %s", host, deadline), host)
}

func (d *drains) Undrain(_ context.Context, host string) (int, error) {
	return d.note("undrain "+host, host)
}

func (d *drains) Vacate(context.Context, string, string) error    { return d.err }
func (d *drains) EndVacate(context.Context, string, string) error { return d.err }

func (d *drains) note(what, host string) (int, error) {
	if d.asked = append(d.asked, what); d.err != nil || host == "h2" {
		return 0, d.err
	}
	return 1, nil
}

func TestDrainHost(t *testing.T) {
	f := start(t)
	f.world()
	f.openLease()
	for _, tc := range []struct {
		req   *joulev1.DrainHostRequest
		nomad error
		asked string
		fails string
	}{
		{req: &joulev1.DrainHostRequest{Host: "h1"}, asked: "drain h1 within 1h0m0s"},
		{req: &joulev1.DrainHostRequest{Host: "h1", DeadlineMs: 5000}, asked: "drain h1 within 5s"},
		{req: &joulev1.DrainHostRequest{Host: "h1", Cancel: true}, asked: "undrain h1"},
		{req: &joulev1.DrainHostRequest{Host: "h1", DeadlineMs: -1}, fails: "deadline_ms: must be up to 2592000000"},
		{req: &joulev1.DrainHostRequest{Host: "h9"}, fails: `host "h9" does not exist`},
		{req: &joulev1.DrainHostRequest{Host: "h2"}, asked: "drain h2 within 1h0m0s", fails: `no node of host "h2"`},
		{req: &joulev1.DrainHostRequest{Host: "h1"}, nomad: nomad.ErrForbidden, asked: "drain h1 within 1h0m0s", fails: `node { policy = "write" }`},
		{req: &joulev1.DrainHostRequest{Host: "h1"}, nomad: nomad.ErrUnreachable, asked: "drain h1 within 1h0m0s", fails: "nomad"},
	} {
		f.drains.asked, f.drains.err = nil, tc.nomad
		r, err := f.api.DrainHost(t.Context(), tc.req)
		switch {
		case tc.fails != "" && (err == nil || !strings.Contains(err.Error(), tc.fails)):
			t.Errorf("%v: got %v, want %q", tc.req, err, tc.fails)
		case tc.fails == "" && (err != nil || r.OpenLeases != 1):
			t.Errorf("%v: got %v, %v, want an open lease", tc.req, r, err)
		}
		if got := strings.Join(f.drains.asked, ", "); got != tc.asked {
			t.Errorf("%v: Nomad was asked to %q, want %q", tc.req, got, tc.asked)
		}
	}
}
