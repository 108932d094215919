package shim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
)

func TestTermIsSharedAndOutlivesItsWriter(t *testing.T) {
	dir := t.TempDir()
	a, err := OpenTerm(dir)
	if err != nil {
		t.Fatal(err)
	}
	b, err := OpenTerm(dir)
	if err := errors.Join(err, a.Set(42)); err != nil || b.Until() != 42 || b.StoppedAt() != 0 {
		t.Errorf("got %d, %v", b.Until(), err)
	}
	if info, err := os.Stat(filepath.Join(dir, TermFile)); err != nil || info.Size() != 4096 {
		t.Errorf("got %v, %v", info, err)
	}
}

// T1: without a word of hostd, a fenced task stands still from the end of its term on,
// and runs again once hostd, which has a later term for it, has thawed it.
func TestT1_ShimFreezesAtTheEndOfTheTerm(t *testing.T) {
	e := newEnv(t)
	x := e.prepare(&oci.Task{Args: []string{"/bin/sh", "-c", "while :; do :; done"}})
	x.spec.Fenced = true
	term, err := OpenTerm(x.dir)
	if err != nil {
		t.Fatal(err)
	}
	p := x.launch()
	started(t, p)
	frozen := func() bool {
		f, err := p.Frozen()
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	await := func(what string, ok func() bool) {
		t.Helper()
		for deadline := time.Now().Add(10 * time.Second); !ok(); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("waited in vain for %s; the shim's log:\n%s", what, shimLog(p))
			}
		}
	}
	set := func(d time.Duration) int64 {
		until := machine.Boot() + int64(d)
		if err := term.Set(until); err != nil {
			t.Fatal(err)
		}
		return until
	}
	time.Sleep(150 * time.Millisecond)
	if frozen() {
		t.Fatal("it is frozen without a term")
	}
	until := set(300 * time.Millisecond)
	for _, next := range []time.Duration{300 * time.Millisecond, time.Hour} {
		time.Sleep(50 * time.Millisecond)
		longer := set(300 * time.Millisecond)
		if machine.Boot() < until { // an extension after the end may come too late for the shim
			until = longer
		}
		mono := machine.Mono() // first, so that a stall can't make the stop look early
		began := machine.Boot() - mono
		await("the end of the term", func() bool { return term.StoppedAt() != 0 })
		if late := time.Duration(term.StoppedAt() + began - until); late < 0 || !frozen() {
			t.Errorf("it was stopped %v after the end of its term, frozen %v", late, frozen())
		} else {
			t.Logf("stopped %v after the end of its term", late)
		}
		used := p.usage(t)
		time.Sleep(20 * time.Millisecond)
		if now := p.usage(t); now != used {
			t.Errorf("it used %d µs beyond its term", now-used)
		}
		// As hostd does it: from then on a term only gets longer.
		until = set(next)
		if err := term.Thawed(); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Thaw(); err != nil {
			t.Fatal(err)
		}
		await("it to run again", func() bool { return p.usage(t) > used || machine.Boot() > until })
	}
	// A standby that is thawed has a term by then, of which nothing tells but the thaw.
	if _, err := p.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(term.Set(0), term.Thawed()); err != nil {
		t.Fatal(err)
	}
	spent := p.shimTicks(t)
	time.Sleep(250 * time.Millisecond)
	if spent = p.shimTicks(t) - spent; spent > 12 {
		t.Errorf("the shim computed for %d0 ms of 250 while there was nothing to do", spent)
	}
	set(30 * time.Millisecond)
	if _, err := p.Thaw(); err != nil {
		t.Fatal(err)
	}
	await("the end of the next term", func() bool { return term.StoppedAt() != 0 })
	if err := p.Signal(unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	wait(t, p)
}

// runningGroup is a running task. Hold ends the calling goroutine, since fence never returns.
type runningGroup struct{ processGroup }

func (runningGroup) Frozen() (bool, error)     { return false, nil }
func (runningGroup) Events() (*os.File, error) { return nil, nil }

func (runningGroup) Hold(context.Context) error {
	runtime.Goexit()
	return nil
}

// T1: the shim sets its timer for the exact end of the term, and then freezes the task without a wait.
func TestT1_ShimAddsNoDelay(t *testing.T) {
	s := &shim{procs: runningGroup{}, log: log.New(io.Discard, "", 0)}
	term, err := OpenTerm(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(timer) }()
	if ms := s.enforceTerm(term, timer); ms < 0 || ms > 200 {
		t.Errorf("it polls for a term every %d ms, want at most 200", ms)
	}

	until := machine.Boot() + int64(time.Hour)
	if err := term.Set(until); err != nil {
		t.Fatal(err)
	}
	if ms := s.enforceTerm(term, timer); ms != noTimeout {
		t.Errorf("it polls every %d ms, want it to rely on the timer", ms)
	}
	var left unix.ItimerSpec
	before := machine.Boot()
	err = unix.TimerfdGettime(timer, &left)
	after := machine.Boot()
	if at := until - left.Value.Nano(); err != nil || at < before || at > after {
		t.Errorf("got a timer for %v after the end of the term, %v", time.Duration(before-at), err)
	}

	synctest.Test(t, func(t *testing.T) {
		if err := term.Set(machine.Boot() + int64(50*time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		var fence sync.WaitGroup
		fence.Go(func() { s.fence(term) })
		fence.Wait()
		if slept := time.Since(began); slept != 0 { // virtual time stands still in poll(2)
			t.Errorf("it slept for %v before it froze the task", slept)
		}
	})
}

func (p *Proc) usage(t *testing.T) uint64 {
	t.Helper()
	s, err := p.Sample()
	if err != nil || s.CPUUsec == nil {
		t.Fatalf("got %+v, %v", s, err)
	}
	return *s.CPUUsec
}

// shimTicks is how many hundredths of a second the shim has computed.
func (p *Proc) shimTicks(t *testing.T) int {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.shim.Pid))
	_, rest, _ := strings.Cut(string(b), ") ")
	f := strings.Fields(rest)
	if err != nil || len(f) < 13 {
		t.Fatalf("got %q, %v", b, err)
	}
	user, uerr := strconv.Atoi(f[11])
	sys, serr := strconv.Atoi(f[12])
	if err := errors.Join(uerr, serr); err != nil {
		t.Fatal(err)
	}
	return user + sys
}
