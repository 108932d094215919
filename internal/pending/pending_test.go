package pending

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAFullRoomDropsTheOldest(t *testing.T) {
	r := NewRoom(4)
	var dropped []string
	enter := func(addr string) func() { return r.Enter(addr, func() { dropped = append(dropped, addr) }) }
	leave := enter("host:1")
	for port := range 5 {
		enter(fmt.Sprint("flood:", port))
	}
	leave()
	leave()
	enter("other:1")
	enter("third:1")
	if want := []string{"flood:0", "flood:1", "flood:2"}; !slices.Equal(dropped, want) || r.all.Len() != 4 || len(r.byHost) != 3 {
		t.Errorf("dropped %q, want %q; %d are left", dropped, want, r.all.Len())
	}
}

func TestAStalledBodyEndsItsConnection(t *testing.T) {
	s := httptest.NewServer(BodyDeadline(http.NotFoundHandler(), time.Millisecond))
	defer s.Close()
	conn, err := net.Dial("tcp", s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{")
	if answer, err := io.ReadAll(conn); err != nil || !strings.Contains(string(answer), "404") {
		t.Errorf("got %q, %v", answer, err)
	}
}
