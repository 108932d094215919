package nomadadmin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestServerSettingsThatHarmHosts(t *testing.T) {
	const long = `"Enabled": true, "HeartbeatGrace": 3600000000000, "FailoverHeartbeatTTL": 315360000000000000`
	for server, want := range map[string]string{
		`"Enabled": true`: `^nomad_heartbeat_grace: .*: its heartbeat_grace is 10s; its failover_heartbeat_ttl is 5m0s\.\n$`,
		`"Enabled": true, "HeartbeatGrace": 3599000000000, "FailoverHeartbeatTTL": 3600000000000`: `: its heartbeat_grace is 59m59s\.\n$`,
		`"Enabled": true, "HeartbeatGrace": 3600000000000`:                                        `: its failover_heartbeat_ttl is 5m0s\.\n$`,
		long: `^$`,
		long + `, "ClientIntroduction": {"Enforcement": "warn"}`:            `^$`,
		long + `, "ClientIntroduction": null`:                               `^$`,
		long + `, "ClientIntroduction": {"Enforcement": "strict"}`:          `^nomad_client_introduction: .*client_introduction is strict.*\n$`,
		`"Enabled": false, "ClientIntroduction": {"Enforcement": "strict"}`: `^$`,
	} {
		agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"config": {"Server": {%s}}}`, server)
		}))
		watcher := &Watcher{Server: "s1", API: testkit.Must(api.NewClient(&api.Config{Address: agent.URL}))}
		got := ""
		for _, alert := range watcher.look(t.Context()) {
			got += alert.Code + ": " + alert.Text + "\n"
		}
		agent.Close()
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: got %q, want %s", server, got, want)
		}
	}
}
