package nomadadmin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestAProbeCountsOnlyWhileItIsRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		p := newProber(func(context.Context) error { return <-results })
		go p.Run(t.Context())
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := fmt.Sprint(p.Err()); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		after(probeStart-time.Second, "<nil>")
		after(time.Second, "the probe has no recent result")
		results <- nil
		after(0, "<nil>")
		results <- errors.New("no leader")
		after(0, "<nil>") // an election
		after(probeValid-probeEvery, "no leader")
		results <- nil
		after(0, "<nil>")
	})
}

func TestProbeOfARealNomad(t *testing.T) {
	agent := nomadtest.New(t)
	t.Parallel()
	agent.Start("")
	admin, token := agent.Bootstrap()
	passes := func(token string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), nomadtest.Wait)
		defer cancel()
		testkit.NoError(t, probe(ctx, testkit.Must(nomad.NewClient(agent.URL, token))))
	}
	waitsInVain := func(token string) {
		t.Helper()
		testkit.Until(t, nomadtest.Wait, "a probe that isn't scheduled", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err := probe(ctx, testkit.Must(nomad.NewClient(agent.URL, token)))
			return strings.Contains(fmt.Sprint(err), "doesn't schedule it")
		})
	}
	pauseScheduler := func(pause bool) {
		_, _, err := admin.Operator().SchedulerSetConfiguration(&api.SchedulerConfiguration{PauseEvalBroker: pause}, nil)
		testkit.NoError(t, err)
	}
	_, err := admin.ACLPolicies().Upsert(&api.ACLPolicy{Name: "servers", Rules: `node { policy = "write" }
		namespace "*" { capabilities = ["read-job", "list-jobs"] }
		namespace "joule-test" { capabilities = ["read-job", "list-jobs", "submit-job"] }`}, nil)
	testkit.NoError(t, err)
	limited, _, err := admin.ACLTokens().Create(&api.ACLToken{Type: "client", Policies: []string{"servers"}}, nil)
	testkit.NoError(t, err)

	passes(token)
	passes(limited.SecretID)
	testkit.Must(admin.Namespaces().Register(&api.Namespace{Name: nomad.TestCustomer}, nil))
	pauseScheduler(true)
	waitsInVain(token)
	waitsInVain(limited.SecretID)
	pauseScheduler(false)
	passes(token)
	passes(limited.SecretID)

	everywhere := &api.QueryOptions{Namespace: api.AllNamespacesNamespace}
	allocs, _, err := admin.Allocations().List(everywhere)
	testkit.NoError(t, err)
	deployments, _, err := admin.Deployments().List(everywhere)
	testkit.NoError(t, err)
	if len(allocs)+len(deployments) > 0 {
		t.Errorf("the probes have made %d allocations and %d deployments", len(allocs), len(deployments))
	}
}
