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

// pauseMin is the shortest gap that the service takes for a freeze rather than for
// scheduling.
const pauseMin = 100 * time.Millisecond

// thawDetector finds the moment at which the service was last thawed, by gaps in its own
// activity.
type thawDetector struct {
	mu         sync.Mutex
	last, woke time.Time
}

// beat records activity, and returns the time of the last thaw.
func (p *thawDetector) beat() time.Time {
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
	v := Version(os.Getenv(versionVariable))
	var p thawDetector
	go func() {
		for v == "" && ctx.Err() == nil { // deployments don't ask when it woke
			p.beat()
			Sleep(ctx, time.Millisecond)
		}
	}()
	mux := http.NewServeMux()
	mux.HandleFunc("/words", streamWords)
	mux.HandleFunc("/work", func(_ http.ResponseWriter, r *http.Request) { Sleep(r.Context(), workFor) })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		// The client may have hung up.
		_ = json.NewEncoder(w).Encode(Answer{AllocID: os.Getenv("NOMAD_ALLOC_ID"), WokeUs: p.beat().UnixMicro()})
	})
	mux.HandleFunc("/upload", func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body) // the count tells of an error
		_, _ = fmt.Fprint(w, n)
	})
	return v.serve(ctx, &http.Server{Addr: addr, ReadHeaderTimeout: 10 * time.Second, Handler: mux})
}

// workFor is how long one request to /work takes, however many there are.
const workFor = 100 * time.Millisecond

const (
	StreamWords = 20 // in an answer of /words
	wordEvery   = 50 * time.Millisecond
)

// streamWords answers word by word, as a language model does.
func streamWords(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	for i := range StreamWords {
		Sleep(r.Context(), wordEvery)
		if r.Context().Err() != nil {
			return
		}
		if _, err := fmt.Fprintf(w, "data: word %d\n\n", i+1); err != nil || http.NewResponseController(w).Flush() != nil {
			return // the client has hung up
		}
	}
}
