package model

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// answers is a hub that gives these responses in turn, and then repeats the last one.
type answers []*http.Response

func (a *answers) RoundTrip(*http.Request) (*http.Response, error) {
	resp := *(*a)[0]
	resp.Body = http.NoBody
	if len(*a) > 1 {
		*a = (*a)[1:]
	}
	return &resp, nil
}

func answer(status int, name, value string) *http.Response {
	resp := &http.Response{StatusCode: status, Header: http.Header{}}
	resp.Header.Set(name, value)
	return resp
}

func get(ctx context.Context, hub answers) (waits []time.Duration, _ error) {
	origin := Origin{Transport: &hub, Waiting: func(wait time.Duration) { waits = append(waits, wait) }}
	resp, err := origin.Get(ctx, "https://hub.example/api/models/org/name", "")
	if err != nil {
		return waits, err
	}
	return waits, resp.Body.Close()
}

//nolint:bodyclose // the responses have no bodies
func TestRateLimitsAreWaitedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited := answer(http.StatusTooManyRequests, "RateLimit", `"api";r=0;t=200`)
		start := time.Now()
		waits, err := get(t.Context(), answers{
			limited, answer(http.StatusTooManyRequests, "Retry-After", "7"), answer(http.StatusTooManyRequests, "Retry-After", "soon"),
			answer(http.StatusOK, "RateLimit", `"api";r=499;t=300`),
		})
		want := []time.Duration{200 * time.Second, 7 * time.Second, 4 * time.Second}
		if err != nil || !slices.Equal(waits, want) || time.Since(start) != 211*time.Second {
			t.Errorf("got %v after the waits %v in %v, want the waits %v", err, waits, time.Since(start), want)
		}

		waits, err = get(t.Context(), answers{limited})
		if err == nil || !strings.Contains(err.Error(), "rate limit") || len(waits) != 1 {
			t.Errorf("a limit that stays: got %v after the waits %v", err, waits)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := get(ctx, answers{limited}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a caller that leaves: got %v", err)
		}
	})
}

//nolint:bodyclose // the responses have no bodies
func TestGatedModelsAreExplained(t *testing.T) {
	for want, resp := range map[string]*http.Response{
		"the token has no access yet":  answer(http.StatusForbidden, "X-Error-Code", "GatedRepo"),
		"give a token of that account": answer(http.StatusUnauthorized, "X-Error-Code", "GatedRepo"),
		"doesn't exist, or is private": answer(http.StatusUnauthorized, "X-Error-Code", "RepoNotFound"),
	} {
		if waits, err := get(t.Context(), answers{resp}); err == nil || !strings.Contains(err.Error(), want) || len(waits) > 0 {
			t.Errorf("got %v after the waits %v, want %q at once", err, waits, want)
		}
	}
}
