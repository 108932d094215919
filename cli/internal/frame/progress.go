package frame

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// progress shows on a terminal that a slow command still works. It ends before the command
// prints anything.
type progress struct {
	stop func()
}

// startProgress writes "LABEL… 3 s" to w every second, over the previous line.
func startProgress(w io.Writer, label string) progress {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		const clearLine = "\r\x1b[K"
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for seconds := 1; ; seconds++ {
			select {
			case <-tick.C:
				_, _ = fmt.Fprintf(w, "%s%s… %d s", clearLine, label, seconds)
			case <-stopping:
				if seconds > 1 {
					_, _ = io.WriteString(w, clearLine)
				}
				return
			}
		}
	}()
	return progress{stop: sync.OnceFunc(func() {
		close(stopping)
		<-stopped
	})}
}

// stoppingWriter ends the progress line before it writes.
type stoppingWriter struct {
	io.Writer
	progress progress
}

func (w stoppingWriter) Write(b []byte) (int, error) {
	w.progress.stop()
	return w.Writer.Write(b)
}

// showProgress starts the progress line of a slow leaf, and returns what ends it.
func (in *Invocation) showProgress() (stop func()) {
	if in.Leaf.Slow == "" || in.Deps.AskSecret == nil { // which is set if standard error is a terminal
		return func() {}
	}
	p := startProgress(in.Deps.Err, in.Leaf.Slow)
	in.Deps.Out, in.Deps.Err = stoppingWriter{in.Deps.Out, p}, stoppingWriter{in.Deps.Err, p}
	return p.stop
}
