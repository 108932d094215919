package nomadlink

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/loopback"
)

// fakeServers has a session with one server. Each link sends that server's name, and then hangs.
type fakeServers struct {
	mu        sync.Mutex
	connected string
}

func (s *fakeServers) connect(server string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.connected = server
}

func (s *fakeServers) Status() []session.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return []session.Status{{URL: "a", Connected: s.connected == "a"}, {URL: "b", Connected: s.connected == "b"}}
}

func (s *fakeServers) DialNomad(_ context.Context, server, _ string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		_, _ = io.WriteString(theirs, server)
		_, _ = io.Copy(io.Discard, theirs)
	}()
	return ours, nil
}

func startPort(t *testing.T, servers Servers, listed ...string) (address string) {
	address, err := loopback.Reserve()
	testkit.NoError(t, err)
	port := &Port{Address: address, Servers: servers, Downloads: image.PublicTransport(listed), Log: slog.New(slog.DiscardHandler)}
	var running sync.WaitGroup
	running.Go(func() { port.Run(t.Context()) })
	t.Cleanup(running.Wait)
	for range 1000 {
		if conn, err := net.Dial("tcp", address); err == nil {
			_ = conn.Close()
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	return address
}

func dialAsNomad(t *testing.T, address string) net.Conn {
	conn, err := net.Dial("tcp", address)
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	testkit.NoError(t, conn.SetDeadline(time.Now().Add(20*time.Second)))
	_, _ = conn.Write([]byte{modeMultiplex}) // a refusal shows in the next read
	return conn
}

// serverOf returns "" if the connection has ended.
func serverOf(conn net.Conn) string {
	name := make([]byte, 1)
	n, _ := conn.Read(name)
	return string(name[:n])
}

func TestLinkWaitsForAServerAndLeavesOneThatHangs(t *testing.T) {
	servers := &fakeServers{}
	address := startPort(t, servers)
	first := dialAsNomad(t, address)
	time.AfterFunc(100*time.Millisecond, func() { servers.connect("a") })
	if got := serverOf(first); got != "a" {
		t.Fatalf("got server %q, want a", got)
	}
	servers.connect("b")
	_, err := io.ReadAll(first)
	testkit.NoError(t, err)
	if got := serverOf(dialAsNomad(t, address)); got != "b" {
		t.Errorf("got server %q, want b", got)
	}
}

func TestOtherUsersAreRefused(t *testing.T) {
	address := startPort(t, &fakeServers{connected: "a"})
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const nobody = 65534
	_ = unix.Setfsuid(nobody) // a socket belongs to the thread's file system user
	previous, _ := unix.SetfsuidRetUid(nobody)
	conn := dialAsNomad(t, address)
	testkit.NoError(t, unix.Setfsuid(os.Geteuid()))
	if previous != nobody || os.Geteuid() == nobody {
		t.Skip("needs root")
	}
	if got := serverOf(conn); got != "" {
		t.Errorf("another user has reached server %q", got)
	}
}

func TestDownloads(t *testing.T) {
	private := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the private server got a request") }))
	defer private.Close()
	files := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := r.FormValue("to"); to != "" {
			http.Redirect(w, r, to, http.StatusFound)
			return
		}
		w.Header().Set("X-Terraform-Get", private.URL)
		user, _, _ := r.BasicAuth()
		_, _ = fmt.Fprint(w, user+r.Header.Get("X-Job")+r.RequestURI)
		_ = http.NewResponseController(w).Flush()
		if r.URL.Path == "/broken" {
			panic(http.ErrAbortHandler)
		}
	}))
	defer files.Close()
	listed := files.Listener.Addr().String()
	address := startPort(t, &fakeServers{}, listed)
	for _, tt := range []struct{ path, want string }{
		{"/http/" + listed + "/a%2Fb.tgz?v=1", "200 header/a%2Fb.tgz?v=1"},
		{"/http/ada:secret@" + listed + "/a", "200 adaheader/a"},
		{"/http/" + listed + "/?to=/moved", "200 header/moved"},
		{"/http/" + listed + "/broken", "unexpected EOF"},
		{"/http/" + listed + "/?to=" + private.URL, "403 "},
		{"/http/" + private.Listener.Addr().String(), "403 "},
		{"/http/" + strings.Replace(private.Listener.Addr().String(), "127.0.0.1", "localhost", 1), "403 "},
		{"/ftp/" + listed + "/a", "502 "},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+tt.path, nil)
		testkit.NoError(t, err)
		req.Header.Set("X-Job", "header")
		resp, err := http.DefaultClient.Do(req)
		testkit.NoError(t, err)
		body, err := io.ReadAll(resp.Body)
		testkit.NoError(t, resp.Body.Close())
		got := fmt.Sprintf("%d %s", resp.StatusCode, body)
		if err != nil {
			got = err.Error()
		}
		if got != tt.want || resp.Header.Get("X-Terraform-Get") != "" {
			t.Errorf("%s: got %q with the headers %v, want %q", tt.path, got, resp.Header, tt.want)
		}
	}
}
