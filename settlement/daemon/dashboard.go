package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/settlement/dashboard"
	"github.com/joulecloud/joule/settlement/textfile"
)

// ManageApps lets the dashboard show and change apps.
func (c *Config) ManageApps(apps appcontrol.Apps) { c.apps = apps }

// withDashboard adds the dashboard's pages to the API, unless they are turned off. Their streams
// end with ctx.
func (c *Config) withDashboard(ctx context.Context, api http.Handler, signUp dashboard.SignUp, log *slog.Logger) http.Handler {
	if !c.Dashboard {
		return api
	}
	return dashboard.Handler(api, dashboard.Config{Closing: ctx.Done(), SignUp: signUp, Apps: c.apps}, log)
}

func (c *Config) validateAddMoneyURL() error {
	if u, err := url.Parse(c.AddMoneyURL); c.AddMoneyURL != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		return fmt.Errorf("add_money_url: want an address such as https://pay.example.com/?for={customer}, got %q", c.AddMoneyURL)
	}
	return textfile.CheckPasted("add_money_url", c.AddMoneyURL)
}
