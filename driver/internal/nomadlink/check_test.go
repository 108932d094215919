package nomadlink

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/loopback"
)

// fakeTasks has a server for each allocation that can be asked.
type fakeTasks map[string]*httptest.Server

func (f fakeTasks) Dial(_ context.Context, alloc string, _ netip.AddrPort) (net.Conn, error) {
	if f[alloc] == nil {
		return nil, fmt.Errorf("it %w", ErrNotAsked)
	}
	return net.Dial("tcp", f[alloc].Listener.Addr().String())
}

func (fakeTasks) Env(string) map[string]string { return map[string]string{"PAGE": "up", "APP": "shop"} }

func TestVariablesCannotInflateACheck(t *testing.T) {
	fillIn := filler(map[string]string{"A": strings.Repeat("a", 10<<10)})
	if got := fillIn(strings.Repeat("${A}", 100)) + fillIn("${A}${B}"); len(got) > checkBytesMax || !strings.HasSuffix(got, "${A}${B}") {
		t.Errorf("got %d bytes", len(got))
	}
}

func TestChecksReachOnlyTheirTask(t *testing.T) {
	var strayed atomic.Bool
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { strayed.Store(true) }))
	defer elsewhere.Close()
	serve := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/up":
		case "/to":
			http.Redirect(w, r, r.URL.Query().Get("url"), http.StatusFound)
		case "/circle":
			http.Redirect(w, r, "/circle", http.StatusFound)
		case "/exact":
			if fmt.Sprint(r.Method, r.Host, r.Header.Get("X-Key"), string(body), r.Header.Get(confinement.CheckHeader)) != "PUTshop.examplekeybody" {
				w.WriteHeader(http.StatusBadRequest)
			}
		default:
			w.Header().Set("Location", elsewhere.URL)
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	tasks := fakeTasks{"plain": httptest.NewServer(serve), "tls": httptest.NewTLSServer(serve)}
	defer tasks["plain"].Close()
	defer tasks["tls"].Close()
	port := &Port{Address: testkit.Must(loopback.Reserve()), Downloads: image.PublicTransport(nil), Log: slog.New(slog.DiscardHandler)}
	port.Tasks = tasks
	var running sync.WaitGroup
	running.Go(func() { port.Run(t.Context()) })
	t.Cleanup(running.Wait)
	published := elsewhere.Listener.Addr().String() // only the dialer may decide where that leads
	ask := func(method, target string) (string, error) {
		req := testkit.Must(http.NewRequestWithContext(t.Context(), method, "http://"+port.Address+confinement.CheckPrefix+fmt.Sprintf(target, published), strings.NewReader("body")))
		req.Header = http.Header{confinement.CheckHeader: {"PUT"}, "X-Key": {"key"}}
		if strings.HasSuffix(target, "exact") {
			req.Header.Set(confinement.CheckHostHeader, "${APP}.example")
		}
		resp, err := http.DefaultClient.Do(req) // it follows redirects, as Nomad's does
		if err != nil {
			return "", err
		}
		defer func() { _ = resp.Body.Close() }()
		text, err := io.ReadAll(resp.Body)
		return fmt.Sprint(resp.StatusCode, " ", string(text)), err
	}
	testkit.Eventually(t, 10*time.Second, "the port", func() error {
		conn, err := net.Dial("tcp", port.Address)
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	const broken = "503 the task answered 500 Internal Server Error"
	for target, want := range map[string]string{
		"plain/http/%s?/up":                             "200 ",
		"plain/http/%s?$%%7BPAGE}":                      "200 ",
		"tls/https/%s?/up":                              "200 ",
		"plain/http/%s?/exact":                          "200 ",
		"frozen/http/%s?/broken":                        "200 ",
		"plain/http/%s?/broken":                         broken,
		"plain/http/%s?/to?url=/broken":                 broken,
		"plain/http/%s?/to?url=http://other.invalid/up": "200 ",
		"plain/http/%s?/to?url=" + elsewhere.URL + "/a": broken,
		"plain/http/%s?@" + published + "/up":           broken,
		"plain/http/%s?/circle":                         "503 the task redirected more than 10 times",
		"plain/%s?/up":                                  "503 the request is no check",
	} {
		if got, err := ask(http.MethodPost, target); got != want {
			t.Errorf("%s: got %q, %v; want %q", target, got, err, want)
		}
	}
	if got, _ := ask(http.MethodGet, "plain/http/%s?/up"); !strings.HasPrefix(got, "502") {
		t.Errorf("a download of a check's address: got %q", got)
	}
	if strayed.Load() {
		t.Error("a check has left its task")
	}
}
