package dashboard

import (
	"net/http"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/internal/appcontrol"
)

// toNomad hands calls of Nomad's API to the server's handler, with the visitor's session.
type toNomad struct{ inProcess }

func (t toNomad) RoundTrip(r *http.Request) (*http.Response, error) {
	return t.Do(r.WithContext(appcontrol.ForDashboard(r.Context())))
}

func (v *visit) appTarget() appcontrol.Target {
	return appcontrol.Target{Name: v.r.Form.Get("name"), Customer: v.customerSummary(), Settlement: v.api, Nomad: v.nomad}
}

// app returns the page's job as an app. It returns nil if the job is none, or if the visitor or this server can't
// use Nomad's API.
func (v *visit) app() *appcontrol.App {
	if v.cfg.Apps == nil || v.err != nil || v.NoLeader || !v.Is("customer", "operator") {
		return nil
	}
	app, _ := v.cfg.Apps.Get(v.ctx, v.appTarget()) // the page says so if Nomad is away
	return app
}

// changeApp rolls an app back, scales it or stops it.
func changeApp(v *visit) {
	if !v.Is("customer") {
		v.fail(connect.CodePermissionDenied, "only the customer can change its apps here")
		return
	}
	target := v.appTarget()
	if v.err == nil && v.cfg.Apps == nil {
		v.fail(connect.CodeUnimplemented, "this server can't change apps")
	}
	release, least, most := number[uint32](v, "release"), number[uint32](v, "min"), number[uint32](v, "max")
	if v.err != nil {
		return
	}
	switch do := v.Field("do"); do {
	case "rollback":
		v.err = v.cfg.Apps.Rollback(v.ctx, target, int(release))
	case "scale":
		v.err = v.cfg.Apps.Scale(v.ctx, target, int(least), int(most))
	case "stop":
		v.err = v.cfg.Apps.Stop(v.ctx, target)
	default:
		v.fail(connect.CodeInvalidArgument, "do: want rollback, scale or stop, got %.40q", do)
	}
}
