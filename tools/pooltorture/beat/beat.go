// Package beat is a task that records when it runs. Every 2 ms it writes the time and the epoch from
// /run/joule/slot to a file outside its host.
package beat

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/tools/pooltorture/check"
)

const every = 2 * time.Millisecond

// UnreadyFile names the file whose presence makes an allocation's task fail its readiness check.
func UnreadyFile(dir, alloc string) string { return filepath.Join(dir, alloc+".unready") }

// Run beats until it is killed.
func Run(args []string) error {
	fs := flag.NewFlagSet("beater", flag.ContinueOnError)
	dir := fs.String("dir", "", "`directory` for the file of beats")
	pool := fs.String("pool", "", "`name` of the pool")
	host := fs.String("host", "", "`name` of the host")
	alloc := fs.String("alloc", "", "`id` of the allocation")
	ready := fs.String("ready", "", "`address` at which it says whether it is ready")
	slot := fs.String("slot", "/run/joule/slot", "`file` that has the epoch of its slot")
	if err := fs.Parse(args); err != nil {
		return err
	}
	b, err := start(*dir, *slot, check.Head(*pool, *host, *alloc), *alloc)
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", *ready)
	if err != nil {
		return err
	}
	failed := make(chan error, 2)
	go func() {
		s := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if _, err := os.Stat(UnreadyFile(*dir, *alloc)); err == nil {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})}
		failed <- s.Serve(ln)
	}()
	go func() { failed <- b.run() }()
	return <-failed
}

// beats writes one task's file of beats.
type beats struct {
	out, slot *os.File
	at        int64 // where in the file the span begins
	span      check.Span
}

func start(dir, slot, head, alloc string) (*beats, error) {
	now, err := clock()
	if err != nil {
		return nil, err
	}
	b := &beats{}
	if b.slot, err = os.Open(slot); err != nil {
		return nil, err
	}
	// A task that is started again has the same allocation.
	name := fmt.Sprintf("%s.%d.beats", alloc, now)
	if b.out, err = os.OpenFile(filepath.Join(dir, name), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644); err != nil {
		return nil, err
	}
	b.at = int64(len(head))
	_, err = b.out.WriteAt([]byte(head), 0)
	return b, err
}

func (b *beats) run() error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ; ; <-tick.C {
		if err := b.beat(); err != nil {
			return err
		}
	}
}

// beat records that the task runs now. It reads the epoch before and after the clock, because the task may
// be frozen in between and resume under another epoch.
func (b *beats) beat() error {
	before, err := b.epoch()
	if err != nil {
		return err
	}
	now, err := clock()
	if err != nil {
		return err
	}
	after, err := b.epoch()
	if err != nil || before != after {
		return err
	}
	if b.span.First != 0 && (after != b.span.Epoch || now-b.span.Last > check.GapMax) {
		b.at += int64(len(b.span.Line()))
		b.span = check.Span{}
	}
	if b.span.First == 0 {
		b.span = check.Span{First: now, Epoch: after}
	}
	b.span.Last = now
	_, err = b.out.WriteAt([]byte(b.span.Line()), b.at)
	return err
}

func (b *beats) epoch() (uint32, error) {
	buf := make([]byte, 16)
	n, err := b.slot.ReadAt(buf, 0)
	if n == 0 {
		return 0, errors.Join(errors.New("the slot's file is empty"), err)
	}
	epoch, err := strconv.ParseUint(string(bytes.TrimSpace(buf[:n])), 10, 32)
	return uint32(epoch), err
}

func clock() (time.Duration, error) {
	var t unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return time.Duration(t.Nano()), err
}
