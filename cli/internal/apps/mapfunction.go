package apps

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// This file has what `joule map` does for the Python library's functions alone. See docs/internals/functions.md.

// functionFlag is hidden. For a map, its value is "map", "remote" or "lookup". For a run or a deploy, it has the function's facts.
// For a wait, it has the run's ID.
const functionFlag = "function"

func libraryFlag() cli.Flag { return &cli.StringFlag{Name: functionFlag, Hidden: true} }

var errCallersDone = errors.New("the library has closed standard input")

func servesCalls(in *frame.Invocation) bool {
	return in.CLI.IsSet(functionFlag) && in.CLI.String(functionFlag) != "map"
}

// prepareFunction must run after the fingerprint is computed, since a map may resume with another concurrency.
func (r *mapRun) prepareFunction(s *app.Spec, pool *mapper.Pool) error {
	signer, err := mapper.NewSigner()
	if err != nil {
		return err
	}
	s.Env[jobspec.FunctionVariable] = strconv.Itoa(s.Concurrency)
	s.Env[jobspec.FunctionSignerVariable] = signer.Public()
	pool.Noted, pool.Signer = r.emitNote, signer
	return nil
}

func (r *mapRun) emitNote(note []byte) {
	r.in.Events.Emit(events.Function, events.Fields{"note": string(note)})
}

// serveCalls answers the calls of .remote() until standard input ends.
func (r *mapRun) serveCalls(ctx context.Context, s *app.Spec, pool mapper.Pool) error {
	isOutdated, err := r.watchVolumes(s)
	if err != nil {
		return err
	}
	return r.answerCallers(ctx, pool, isOutdated)
}

func (r *mapRun) answerCallers(ctx context.Context, pool mapper.Pool, isOutdated func() bool) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, r.in.Deps.In)
		stop(errCallersDone)
	}()
	callers := mapper.Callers{Listener: listener, Key: rand.Text(), IsOutdated: isOutdated}
	r.in.Events.Emit(events.Function, events.Fields{"port": listener.Addr().(*net.TCPAddr).Port, "key": callers.Key})
	pool.Recorded = nil
	err = r.m.Serve(ctx, pool, callers)
	if errors.Is(err, errCallersDone) {
		return nil
	}
	return err
}

// watchVolumes returns a function that reports whether a volume's newest files differ from those that the workers have.
func (r *mapRun) watchVolumes(s *app.Spec) (func() bool, error) {
	given, err := readMounts(r.in, s.MemoryMiB)
	if err != nil {
		return nil, err
	}
	vs, err := dialVolumes(r.in)
	if err != nil {
		return nil, err
	}
	contents := map[string]string{}
	for i, m := range given {
		if m.Mode == volume.Cache || m.Snapshot != 0 {
			continue
		}
		chosen := vs.remote(m.Name, "")
		if err := chosen.Choose(r.in.CLI.Context, s.Mounts[i].Snapshot); err != nil {
			return nil, err
		}
		contents[m.Name] = chosen.Head.GetContentHash()
	}
	return func() bool {
		for name, content := range contents {
			newest, err := vs.newestContent(name)
			if err != nil && frame.ExitCode(err) != frame.ExitNotFound {
				r.say("this call may get an outdated snapshot of " + name + ": " + err.Error())
			} else if newest != content {
				return true
			}
		}
		return false
	}, nil
}

func (vs *volumes) newestContent(name string) (hash string, _ error) {
	found, err := vs.list(name)
	if err != nil || len(found.Volumes[0].Snapshots) == 0 {
		return "", err
	}
	snapshots := found.Volumes[0].Snapshots
	return snapshots[len(snapshots)-1].ContentHash, nil
}

// followLog emits the workers' log from now on, until stop is called.
func (r *mapRun) followLog() (stop func()) {
	const every = 400 * time.Millisecond // more than hosts take to report a line
	req := &joulev1.ReadLogRequest{Customer: r.d.Customer.Name, Job: r.d.Name, Tail: 1}
	earlier, _ := frame.Call(r.in, frame.Client.ReadLog, req) // without it, the lines of earlier runs are shown too
	req.Cursor, req.Tail = earlier.GetCursor(), 0
	stopped, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() {
		for isLast := false; !isLast && r.in.CLI.Err() == nil; {
			isLast = !sleep.For(stopped, every)
			if isLast && r.in.CLI.IsSet("check") { // the calls' output has no other way
				sleep.For(r.in.CLI.Context, every)
			}
			r.emitLog(req)
		}
	})
	return func() {
		cancel()
		following.Wait()
	}
}

func (r *mapRun) emitLog(req *joulev1.ReadLogRequest) {
	for more := true; more; {
		resp, err := frame.Call(r.in, frame.Client.ReadLog, req)
		if err != nil {
			return // the next round asks again
		}
		if len(resp.Lines) > 0 {
			r.in.Events.Emit(events.Function, events.Fields{"log": resp.Lines})
		}
		req.Cursor, more = resp.Cursor, resp.More
	}
}
