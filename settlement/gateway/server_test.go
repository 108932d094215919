package gateway_test

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/gateway"
)

func TestARefusedRequestCantKeepItsConnection(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := gateway.NewServer(gateway.Limits{Stall: time.Millisecond}, http.NotFoundHandler(), slog.New(slog.DiscardHandler))
	go func() { _ = s.Serve(ln) }()
	defer func() { _ = s.Close() }()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1")
	if answer, err := io.ReadAll(conn); err != nil || !strings.Contains(string(answer), "404") {
		t.Errorf("got %q, %v", answer, err)
	}
}
