package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"
)

// Answer is what the demo's service says of itself.
type Answer struct {
	AllocID string `json:"alloc_id"`
	// WokeUs is when it did its first instruction after its last pause, in Unix µs.
	WokeUs int64 `json:"woke_us"`
}

// pauseMin is what the service takes for a pause of its own, and not of the scheduler.
const pauseMin = 100 * time.Millisecond

// pulse knows when the service ran last, and when it woke from its last pause.
type pulse struct {
	mu         sync.Mutex
	last, woke time.Time
}

// beat is called whenever something runs. It returns when the service woke.
func (p *pulse) beat() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.last) > pauseMin {
		p.woke = now
	}
	p.last = now
	return p.woke
}

// serve runs the service until ctx ends.
func serve(ctx context.Context, addr string) error {
	v := version(os.Getenv(versionVariable))
	var p pulse
	go func() {
		for v == "" && ctx.Err() == nil { // deployments don't ask when it woke
			p.beat()
			pause(ctx, time.Millisecond)
		}
	}()
	mux := http.NewServeMux()
	mux.HandleFunc("/words", speak)
	mux.HandleFunc("/work", func(_ http.ResponseWriter, r *http.Request) { pause(r.Context(), workFor) })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		// Who asked may be gone.
		_ = json.NewEncoder(w).Encode(Answer{AllocID: os.Getenv("NOMAD_ALLOC_ID"), WokeUs: p.beat().UnixMicro()})
	})
	mux.HandleFunc("/upload", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body) // the count tells of an error
		_, _ = fmt.Fprint(w, n)
	})
	return v.serve(ctx, &http.Server{Addr: addr, ReadHeaderTimeout: time.Second, Handler: mux})
}

// workFor is how long one request to /work takes, however many there are.
const workFor = 100 * time.Millisecond

const (
	words     = 20 // in an answer
	wordEvery = 50 * time.Millisecond
)

// speak answers word by word, as a language model does.
func speak(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	for i := range words {
		if pause(r.Context(), wordEvery); r.Context().Err() != nil {
			return
		}
		if _, err := fmt.Fprintf(w, "data: word %d\n\n", i+1); err != nil || http.NewResponseController(w).Flush() != nil {
			return // who asked is gone
		}
	}
}
