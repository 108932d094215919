package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/tunnel"
)

// Handler proxies users' requests to services.
type Handler struct {
	limits  Limits
	table   *Table
	proxy   *httputil.ReverseProxy
	log     *slog.Logger
	panics  *panics
	proxies TrustedProxies
	ballast []byte // see ballastBytes

	mu      sync.Mutex
	clients map[netip.Prefix]int // requests in flight by address
	busy    int                  // requests in flight
	drained chan struct{}        // closed when busy reaches 0; nil unless Drain waits
}

// ballastBytes are allocated and never touched, so they take no memory but make the garbage
// collector run less often. With a gateway's small heap, it would take a tenth of all
// processor time.
const ballastBytes = 16 << 20

// NewHandler returns a handler for the services of a table.
func NewHandler(limits Limits, table *Table, log *slog.Logger) *Handler {
	h := &Handler{limits: limits, table: table, log: log, panics: &panics{log: log}, ballast: make([]byte, ballastBytes), clients: map[netip.Prefix]int{}}
	h.proxy = &httputil.ReverseProxy{Transport: transport{}, Rewrite: rewrite, ModifyResponse: h.annotateResponse, ErrorHandler: h.fail, BufferPool: &buffers{},
		FlushInterval: flushDelay, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	if table.proofs != nil {
		table.proofs.panics = h.panics // requests start its look-ups
	}
	return h
}

// flushDelay is how long a part of an answer with a known length may wait for the next one,
// so that a small answer leaves in one write. Answers without a length never wait.
const flushDelay = time.Millisecond

// Trust makes the handler believe what these proxies say about users. Call it before the first request.
func (h *Handler) Trust(proxies TrustedProxies) { h.proxies = proxies }

// Panics is how many panics requests have caused.
func (h *Handler) Panics() uint64 { return h.panics.count.Load() }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer func() {
		if v := recover(); v != nil {
			if v != http.ErrAbortHandler {
				h.panics.report(v)
			}
			if !r.ProtoAtLeast(1, 1) {
				resetConnection(w)
			}
			panic(http.ErrAbortHandler) // the server breaks this answer off
		}
	}()
	name := r.Host
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	svc, err := h.table.find(r.Context(), name)
	if err != nil {
		w.Header().Set("Retry-After", "1")
		refuse(w, r, &failure{http.StatusServiceUnavailable, "starting", err})
		return
	}
	if svc == nil {
		refuse(w, r, &failure{http.StatusNotFound, "unknown-service", fmt.Errorf("no service is called %.253q here", name)})
		return
	}
	if svc.current().Tcp {
		refuse(w, r, &failure{http.StatusNotFound, "unknown-service", fmt.Errorf("%.253q is a TCP service: connect to one of this gateway's TCP ports", name)})
		return
	}
	key, refused := svc.authorize(r, w.Header())
	if refused != nil {
		refuse(w, r, refused)
		return
	}
	var route routing
	if key != "" {
		route, err = readRouting(r.Header)
	}
	if err != nil {
		refuse(w, r, &failure{http.StatusBadRequest, "bad-request", err})
		return
	}
	defer h.begin()()
	client := h.proxies.client(r)
	end, ok := h.admit(client.addr)
	if !ok {
		w.Header().Set("Retry-After", "1")
		refuse(w, r, &failure{http.StatusTooManyRequests, "too-many-requests", fmt.Errorf("this address has %d requests under way already", h.limits.ClientRequests)})
		return
	}
	defer end()
	svc.counts.requests.Add(1)
	control := http.NewResponseController(w)
	var up *upload
	if r.ProtoMajor == 1 {
		_ = control.EnableFullDuplex() // a task may answer before it has read all
	}
	if r.Body != nil && r.Body != http.NoBody {
		up = &upload{ReadCloser: r.Body, svc: svc, control: control, stall: h.limits.Stall, timed: r.ContentLength > 0, multiplexed: r.ProtoMajor != 1}
	}
	down := &download{ResponseWriter: w, svc: svc, control: control, stall: h.limits.Stall, up: up, panics: h.panics, multiplexed: r.ProtoMajor != 1}
	defer down.finish()
	x := &exchange{arrived: time.Now(), svc: svc, limits: &h.limits, prefer: preferred(r), upload: up, download: down, client: client, panics: h.panics, trailers: &r.Trailer}
	x.key, x.routing = key, route
	defer func() {
		if x.answer != nil {
			_ = x.answer.Close() // ReverseProxy doesn't after a panic or a failed upgrade
		}
	}()
	// Copy the request: the server checks the original's body to decide whether to keep the
	// connection.
	r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, x))
	if up != nil {
		r.Body = up
	}
	x.attestation = h.table.beginAttestation(r)
	h.proxy.ServeHTTP(down, r)
}

// begin counts a request until it has ended.
func (h *Handler) begin() (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.busy++
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.busy--
		if h.busy == 0 && h.drained != nil {
			close(h.drained)
			h.drained = nil
		}
	}
}

// Drain waits until no request is in flight, or most has passed. Stop accepting requests
// first.
func (h *Handler) Drain(most time.Duration) {
	h.mu.Lock()
	if h.busy == 0 {
		h.mu.Unlock()
		return
	}
	done := make(chan struct{})
	h.drained = done
	h.mu.Unlock()
	late := time.NewTimer(most)
	defer late.Stop()
	select {
	case <-done:
	case <-late.C:
	}
}

// admit counts a request against its client address's limit; ok is false above it. IPv6
// addresses count by /64, since one client has such a network to itself.
func (h *Handler) admit(addr netip.Addr) (end func(), ok bool) {
	if !addr.IsValid() {
		return func() {}, true
	}
	from, _ := addr.Prefix(min(addr.BitLen(), 64))
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.clients[from] >= h.limits.ClientRequests {
		return nil, false
	}
	h.clients[from]++
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.clients[from]--
		if h.clients[from] == 0 {
			delete(h.clients, from)
		}
	}, true
}

// resetConnection tells a client of HTTP/1.0 that its answer is cut off. It would take a plain close for the answer's end.
func resetConnection(w http.ResponseWriter) {
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		tunnel.Reset(conn)
	}
}

// annotateResponse adds the gateway's headers to a task's response: which task answered,
// after how many tries and how long a wait, and the affinity cookie.
func (h *Handler) annotateResponse(resp *http.Response) error {
	x := exchangeOf(resp.Request.Context())
	x.svc.answers.count(resp.StatusCode, x.arrived, x.waited)
	x.download.empty = resp.ContentLength == 0
	resp.Header.Del("Joule-Error") // only the gateway may set it
	resp.Header.Set("Joule-Instance", "L"+strconv.FormatUint(x.by.lease, 10))
	resp.Header.Set("Joule-Tries", strconv.Itoa(x.tries))
	resp.Header.Set("Joule-Waited-Ms", strconv.FormatInt(x.waited.Milliseconds(), 10))
	x.attestation.attach(resp, x.by.lease)
	x.svc.mu.Lock()
	stays := x.svc.spec.Affinity
	x.svc.mu.Unlock()
	if stays && x.prefer != x.by.lease {
		resp.Header.Add("Set-Cookie", stickyCookie(x.by.lease, x.client.https).String())
	}
	return nil
}

// fail answers a request that no task has answered.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, err error) {
	x := exchangeOf(r.Context())
	var f *failure
	switch {
	case x.upload.stalled():
		f = &failure{http.StatusRequestTimeout, "client-stalled", fmt.Errorf("nothing more of the request's body came for %s", h.limits.Stall)}
		w.Header().Set("Connection", "close")
	case r.Context().Err() != nil:
		panic(http.ErrAbortHandler) // the client has hung up
	case errors.Is(err, errPanic):
		f = &failure{http.StatusInternalServerError, "internal-error", errPanic}
	case !errors.As(err, &f):
		f = &failure{http.StatusBadGateway, "bad-request", err}
	}
	x.svc.counts.failures.Add(1)
	x.svc.answers.count(f.status, x.arrived, x.waited)
	h.log.LogAttrs(r.Context(), slog.LevelInfo, "request failed", slog.Uint64("pool", uint64(x.svc.pool)), slog.String("method", r.Method), slog.String("reason", f.reason),
		slog.Int("tries", x.tries), slog.Duration("waited", x.waited), slog.Any("error", err))
	w.Header().Set("Joule-Tries", strconv.Itoa(x.tries))
	w.Header().Set("Joule-Waited-Ms", strconv.FormatInt(x.waited.Milliseconds(), 10))
	if f.status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	refuse(w, r, f)
}

// refuse writes an error response: text for people, the header Joule-Error for programs,
// and a status for gRPC and gRPC-Web.
func refuse(w http.ResponseWriter, r *http.Request, f *failure) {
	w.Header().Set("Joule-Error", f.reason)
	if t := baseMediaType(r.Header); t == mediaGRPC || t == mediaGRPCWeb || t == mediaGRPCWebText {
		const unknown, unimplemented, unavailable, unauthenticated = 2, 12, 14, 16
		code := map[int]int{http.StatusNotFound: unimplemented, http.StatusServiceUnavailable: unavailable, http.StatusTooManyRequests: unavailable,
			http.StatusUnauthorized: unauthenticated}[f.status]
		if code == 0 {
			code = unknown
		}
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		w.Header().Set("Grpc-Status", strconv.Itoa(code))
		w.Header().Set("Grpc-Message", strings.Map(func(c rune) rune {
			if c < ' ' || c > '~' || c == '%' {
				return '?'
			}
			return c
		}, f.Error()))
		w.WriteHeader(http.StatusOK)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(f.status)
	_, _ = io.WriteString(w, f.Error()+"\n") // the client may have gone
}

// buffers are reused by the copying of answers.
type buffers struct{ pool sync.Pool }

const bufferBytes = 64 << 10

func (b *buffers) Get() []byte {
	if p, ok := b.pool.Get().(*[bufferBytes]byte); ok {
		return p[:]
	}
	return make([]byte, bufferBytes)
}

func (b *buffers) Put(p []byte) { b.pool.Put((*[bufferBytes]byte)(p)) }
