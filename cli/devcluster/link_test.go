package devcluster

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/tools/testneeds"
)

// A server in a network of its own is reached at its address, as long as its link lets
// either direction pass, and no sooner than the link's delay.
func TestLinkToAServer(t *testing.T) {
	testneeds.Root(t)
	addr, err := loopback.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	l, err := newLink(nil, addr)
	if err != nil {
		t.Skip("needs network namespaces: ", err)
	}
	t.Cleanup(func() {
		if err := l.close(); err != nil {
			t.Error(err)
		}
	})
	var echo net.Listener
	if err := oci.InNetwork(l.Path(), func() (err error) { echo, err = net.Listen("tcp", addr); return err }); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = echo.Close() }()
	go func() {
		for {
			c, err := echo.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(c, c); _ = c.Close() }()
		}
	}()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	// ask says something, and how long the answer took; 0: there was none for a while.
	ask := func(wait time.Duration) time.Duration {
		t.Helper()
		began := time.Now()
		if err := c.SetReadDeadline(began.Add(wait)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			return 0
		}
		return time.Since(began)
	}
	if ask(5*time.Second) == 0 {
		t.Fatal("no answer")
	}
	for name, pass := range map[string][2]bool{"cut": {false, false}, "unheard": {false, true}, "deaf": {true, false}} {
		l.Set(pass[0], pass[1])
		if took := ask(100 * time.Millisecond); took != 0 {
			t.Errorf("%s: an answer after %v", name, took)
		}
		l.Set(true, true)
		if err := c.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			t.Errorf("%s: what was held up is lost: %v", name, err)
		}
	}
	l.Delay(60 * time.Millisecond)
	if took := ask(5 * time.Second); took < 120*time.Millisecond {
		t.Errorf("with a delay of 60 ms either way: an answer after %v", took)
	}
}
