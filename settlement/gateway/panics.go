package gateway

import (
	"errors"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
)

// errPanic is what a function returns instead of panicking.
var errPanic = errors.New("the gateway has an internal error; its log has the details")

// panics logs and counts the panics that requests cause.
//
// net/http recovers only the goroutine that runs the handler. A request also has goroutines
// that dial, read and write, and a panic there would end the process. So each function that
// they enter this package by defers catch.
type panics struct {
	log   *slog.Logger
	count atomic.Uint64
}

// catch stops a panic, reports it, and sets *err unless err is nil. Defer it directly.
func (p *panics) catch(err *error) {
	if v := recover(); v != nil {
		p.report(v)
		if err != nil {
			*err = errPanic
		}
	}
}

func (p *panics) report(v any) {
	p.count.Add(1)
	p.log.Error("panic in a request", "panic", v, "stack", string(debug.Stack()))
}
