package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	eventStream  = "text/event-stream"
	refreshEvery = 2 * time.Second // as often as hosts send usage

	streamsMax       = 1000
	streamsPerPerson = 32
)

// Events without a name carry the HTML of the page. Any event tells the browser that it is live.
const (
	eventUnchanged = "event: unchanged\ndata:\n\n"
	eventSignedOut = "event: signed-out\ndata:\n\n"
)

// stream renders a page again and again, and sends it whenever it differs. It sends nothing
// while the page fails, so the browser shows the time of the last answer.
func (d *dashboard) stream(w http.ResponseWriter, r *http.Request, rt route) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	go func() {
		select {
		case <-d.cfg.Closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	// Every refusal is an empty stream, because browsers reconnect only after a stream.
	w.Header().Set("Content-Type", eventStream)
	w.Header().Set("X-Accel-Buffering", "no") // or nginx holds events back
	v := d.newVisit(ctx, r)
	if v.signedOut() {
		send(w, eventSignedOut)
	}
	if v.err != nil || !d.streams.add(v.Person.Name) {
		return
	}
	defer d.streams.remove(v.Person.Name)
	for last := ""; ; {
		event, again := d.nextEvent(ctx, r, rt)
		if event == last && event != "" {
			event = eventUnchanged
		} else {
			last = event
		}
		if !send(w, event) || !again {
			return
		}
		select {
		case <-time.After(refreshEvery):
		case <-ctx.Done():
			return
		}
	}
}

// nextEvent renders the page as an event, and reports whether the stream goes on.
func (d *dashboard) nextEvent(ctx context.Context, r *http.Request, rt route) (event string, again bool) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	v := d.newVisit(ctx, r)
	p := v.load(rt)
	switch {
	case v.signedOut():
		return eventSignedOut, false
	case v.err != nil:
		return "", true
	case !p.Live:
		return "", false
	}
	html, err := v.render(p, "live")
	if err != nil {
		return "", false
	}
	return "data: " + dataLines.Replace(html) + "\n\n", true
}

// dataLines keeps text inside its event. A lone CR ends a line of the stream too.
var dataLines = strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ")

// send writes an event, and reports whether the browser is still there.
func send(w http.ResponseWriter, event string) bool {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(visitTimeout))
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	_, err := fmt.Fprint(w, event)
	return err == nil && control.Flush() == nil
}

// streams counts the open streams.
type streams struct {
	mu       sync.Mutex
	total    int
	byPerson map[string]int
}

// add counts one more stream, or returns false at a limit.
func (s *streams) add(person string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.total >= streamsMax || s.byPerson[person] >= streamsPerPerson {
		return false
	}
	if s.byPerson == nil {
		s.byPerson = map[string]int{}
	}
	s.total++
	s.byPerson[person]++
	return true
}

func (s *streams) remove(person string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total--
	s.byPerson[person]--
	if s.byPerson[person] == 0 {
		delete(s.byPerson, person)
	}
}
