package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// This file has what apps do for the Python library's .deploy() and lookup() alone. See docs/internals/functions.md.

const (
	// lookupKeyPrefix is followed by the Unix time after which no call needs the key.
	lookupKeyPrefix = "joule-lookup-"
	// lookupLife is how long a lookup's key takes new calls. The library then starts another lookup.
	lookupLife = time.Hour
)

// settingsOfFunction returns what a function's deploy starts from. Its decorator describes the whole version, so
// only the terms of an earlier deploy stay.
func settingsOfFunction(in *frame.Invocation, old *app.Spec) (app.Spec, error) {
	s := app.Default()
	if old.Image != "" && old.Env[jobspec.FunctionFactsVariable] == "" && !in.CLI.Bool("yes") {
		return s, frame.Failf(frame.ExitConflict, "choose another name, or replace the app with yes=True", "%s is an app that isn't a function", old.Name)
	}
	s.Terms = old.Terms
	s.Env = map[string]string{jobspec.FunctionFactsVariable: in.CLI.String(functionFlag)}
	if in.CLI.String("schedule") != "" {
		s.Env[jobspec.FunctionVariable] = "1"
		return s, nil
	}
	limit := usualTimeLimit
	err := readTime(in, inputTimeFlag(&limit))
	s.Env[jobspec.FunctionSecondsVariable] = fmt.Sprint(limit.Seconds())
	s.Env[jobspec.FunctionPathVariable] = cmp.Or(old.Env[jobspec.FunctionPathVariable], "/"+rand.Text()) // all releases share it
	return s, err
}

// isFunctionsOwn reports whether a mount has a function's code or packages.
func isFunctionsOwn(s *app.Spec, m volume.Mount) bool {
	return s.Env[jobspec.FunctionFactsVariable] != "" && (m.Path == "/in" || m.Path == "/joule-cache")
}

func checkDeployedFunction(name string, a *app.App) error {
	switch {
	case a.Spec == nil || !a.Running:
		return frame.Failf(frame.ExitNotFound, ".deploy() starts it again", "%s is stopped", name)
	case a.Spec.Schedule != "":
		return frame.Invalidf("", "%s runs on a schedule, and takes no calls", name)
	case a.Spec.Env[jobspec.FunctionPathVariable] == "":
		return frame.Invalidf("send it HTTP requests", "%s is an app that a function's .deploy() didn't make", name)
	}
	return nil
}

// lookUpFunction is `joule map` for the tasks of an app that exists already.
func lookUpFunction(in *frame.Invocation) error {
	m, _, err := openMap(in)
	if err != nil {
		return err
	}
	err = withApp(in, in.Arg(0), true, func(d *app.Deployment) error {
		if err := checkDeployedFunction(d.Name, d.Old); err != nil {
			return err
		}
		r := &mapRun{in: in, m: m, d: d, total: -1, began: time.Now()}
		return r.callApp(d.Old.Spec)
	})
	return errors.Join(err, m.Close())
}

func (r *mapRun) callApp(s *app.Spec) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, abort := context.WithCancelCause(r.in.CLI.Context)
	defer abort(nil)
	limit, _ := time.ParseDuration(s.Env[jobspec.FunctionSecondsVariable] + "s")
	pool := mapper.Pool{InFlight: mapInFlightMax, Say: r.say, Noted: r.emitNote, TimeLimit: cmp.Or(limit, usualTimeLimit), QueueWait: max(s.StartLimit, s.Wait)}
	pool.Patience = pool.QueueWait + pool.TimeLimit
	r.revokeAbandonedKeys(ctx)
	keyName := fmt.Sprintf("%s%d-%.8s", lookupKeyPrefix, time.Now().Add(lookupLife+2*pool.Patience).Unix(), strings.ToLower(rand.Text()))
	key, err := r.newKey(ctx, keyName)
	if err != nil {
		return err
	}
	defer func() { _ = r.revokeKey(context.WithoutCancel(ctx), keyName) }() // otherwise a later lookup does it
	address, err := r.awaitAddress(ctx)
	if err != nil {
		return err
	}
	pool.URL, pool.Key = address+s.Env[jobspec.FunctionPathVariable], key
	pool.Gateways = r.gateways()
	r.in.Events.Emit(events.Function, events.Fields{"facts": s.Env[jobspec.FunctionFactsVariable]})
	background.Go(func() { abort(r.watch(ctx, false)) })
	background.Go(func() { abort(r.watchApp(ctx, s)) })
	return r.answerCallers(ctx, pool, func() bool { return time.Since(r.began.Round(0)) > lookupLife }) // the wall clock goes on while a laptop sleeps
}

// watchApp returns an error once the app is stopped. It tells the library when new calls need another lookup.
func (r *mapRun) watchApp(ctx context.Context, s *app.Spec) error {
	for sleep.For(ctx, mapPollEvery) {
		now, err := r.d.Nomad.Get(ctx, r.d.Name)
		if err != nil {
			continue // calls work without Nomad
		}
		if err := checkDeployedFunction(r.d.Name, now); err != nil {
			return err
		}
		if !now.Spec.SameProgram(s) || time.Since(r.began) > lookupLife {
			r.in.Events.Emit(events.Function, events.Fields{"is_outdated": true})
		}
	}
	return nil
}

// revokeAbandonedKeys leaves what fails to the next lookup.
func (r *mapRun) revokeAbandonedKeys(ctx context.Context) {
	keys, _ := frame.Call(r.in, frame.Client.ListApiKeys, &joulev1.ListApiKeysRequest{Customer: r.d.Customer.Name})
	for _, key := range keys.GetApiKeys() {
		if isAbandoned(key.Name) {
			_ = r.revokeKey(ctx, key.Name)
		}
	}
}

func isAbandoned(keyName string) bool {
	var end int64
	_, err := fmt.Sscanf(keyName, lookupKeyPrefix+"%d-", &end)
	return err == nil && time.Now().Unix() > end
}
