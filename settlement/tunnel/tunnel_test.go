package tunnel

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/big"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

func newKey(t testing.TB) ed25519.PrivateKey {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func public(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

// pair is a gateway that knows one host.
type pair struct {
	g         *Gateway
	addr      string
	gate, key ed25519.PrivateKey
	ln        net.Listener
}

func newPair(t testing.TB) *pair {
	t.Helper()
	p := &pair{gate: newKey(t), key: newKey(t)}
	var err error
	if p.g, err = NewGateway(p.gate, func(k ed25519.PublicKey) bool { return public(p.key).Equal(k) }); err != nil {
		t.Fatal(err)
	}
	if p.ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	p.addr = p.ln.Addr().String()
	served := make(chan error, 1)
	go func() { served <- p.g.Serve(p.ln) }()
	t.Cleanup(func() {
		_ = p.ln.Close()
		if err := <-served; !errors.Is(err, net.ErrClosed) {
			t.Errorf("serve: %v", err)
		}
		p.g.Close()
	})
	return p
}

// dial connects the host and waits until the gateway has it, too.
func (p *pair) dial(t testing.TB) *Uplink {
	t.Helper()
	before := len(p.g.uplinks(public(p.key)))
	u, err := Dial(t.Context(), p.addr, public(p.gate), p.key)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = u.Close() })
	testkit.Until(t, 5*time.Second, "the host's connection at the gateway", func() bool { return len(p.g.uplinks(public(p.key))) > before })
	return u
}

// echo takes every stream and sends back what comes.
func echo(u *Uplink) {
	for {
		r, c, err := u.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = c.Close() }()
			if r.Take() == nil {
				_, _ = io.Copy(c, c)
			}
		}()
	}
}

func TestStreams(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	go func() {
		for {
			r, c, err := u.Accept()
			if err != nil {
				return
			}
			switch {
			case r.Lease != 7 || r.Epoch != 3:
				_ = r.Refuse(NotHolder, "it moved")
			default:
				go func() {
					defer func() { _ = c.Close() }()
					_ = r.Take()
					_, _ = io.Copy(c, c)
				}()
			}
		}
	}()
	host := p.g.To(public(p.key))
	big := make([]byte, 3*windowMax+17)
	_, _ = rand.Read(big)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			c, err := host.Open(t.Context(), 7, 3)
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = c.Close() }()
			go func() { _, _ = c.Write(big) }()
			got := make([]byte, len(big))
			if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, big) {
				t.Errorf("got other bytes than were sent, %v", err)
			}
		})
	}
	wg.Wait()
	var refused *Refused
	if _, err := host.Open(t.Context(), 7, 4); !errors.As(err, &refused) || *refused != (Refused{NotHolder, "it moved"}) {
		t.Errorf("a lease that doesn't hold its slot: got %v", err)
	}
	// What is closed is forgotten on both ends.
	p.awaitNoStreams(t, u)
}

// awaitNoStreams waits until neither the host nor the gateway has a stream.
func (p *pair) awaitNoStreams(t *testing.T, u *Uplink) {
	t.Helper()
	testkit.Until(t, 5*time.Second, "the end of all streams", func() bool {
		return u.Streams() == 0 && p.g.uplinks(public(p.key))[0].session.NumStreams() == 0
	})
}

func TestWrongKeys(t *testing.T) {
	p := newPair(t)
	_, err := Dial(t.Context(), p.addr, public(newKey(t)), p.key)
	if err == nil || !strings.Contains(err.Error(), "its key is not the gateway's") {
		t.Errorf("a gateway with another key: got %v", err)
	}
	var refused *Refused
	if _, err := Dial(t.Context(), p.addr, public(p.gate), newKey(t)); !errors.As(err, &refused) || refused.Reason != UnknownHost {
		t.Errorf("a host that isn't enrolled: got %v", err)
	}
	if _, err := Dial(t.Context(), p.addr, public(p.gate), nil); err == nil || !strings.Contains(err.Error(), "Ed25519 private key") {
		t.Errorf("no key: got %v", err)
	}
	if _, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1); !errors.Is(err, ErrNotConnected) {
		t.Errorf("a host that isn't there: got %v", err)
	}
	if _, err := p.g.To(nil).Open(t.Context(), 1, 1); !errors.Is(err, ErrNotConnected) {
		t.Errorf("a host without a key: got %v", err)
	}
}

// What isn't a host's end is turned away, and those that are go on.
func TestStrangers(t *testing.T) {
	p := newPair(t)
	go echo(p.dial(t))
	ec, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, ec.Public(), ec)
	if err != nil {
		t.Fatal(err)
	}
	ours, _ := certificate(p.key)
	for name, cfg := range map[string]*tls.Config{
		"another kind of key": {NextProtos: []string{Protocol}, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: ec}}},
		"no certificate":      {NextProtos: []string{Protocol}},
		"another protocol":    {NextProtos: []string{"h2"}, Certificates: []tls.Certificate{ours}},
		"no protocol":         {Certificates: []tls.Certificate{ours}},
	} {
		cfg.InsecureSkipVerify = true
		c, err := tls.Dial("tcp", p.addr, cfg)
		if err != nil {
			continue
		}
		_ = c.SetDeadline(time.Now().Add(5 * time.Second))
		if n, err := c.Read(make([]byte, 1)); n != 0 || err == nil {
			t.Errorf("%s: got an answer", name)
		}
		_ = c.Close()
	}
	c, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
}

// Half an answer never looks like a whole one.
func TestCutConnection(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	go echo(u)
	whole, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := whole.Write([]byte("half")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(whole, make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	_ = u.Close()
	if _, err := whole.Read(make([]byte, 1)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want an unexpected end", err)
	}
	for p.g.Connected(public(p.key)) {
		time.Sleep(time.Millisecond)
	}
	if _, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1); !errors.Is(err, ErrNotConnected) {
		t.Errorf("got %v", err)
	}
	if _, _, err := u.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept: got %v", err)
	}
}

// A gateway's user who goes away is the end of the stream, and a writer that waits for him
// is woken.
func TestUserGone(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	wrote := make(chan error, 1)
	read := make(chan error, 1)
	go func() {
		r, c, err := u.Accept()
		if err != nil {
			wrote <- err
			return
		}
		_ = r.Take()
		go func() {
			_, err := c.Read(make([]byte, 1))
			read <- err
			_ = c.Close()
		}()
		_, err = c.Write(make([]byte, 3*windowMax))
		wrote <- err
	}()
	c, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	if err := <-read; !errors.Is(err, io.EOF) {
		t.Errorf("the reader got %v", err)
	}
	if err := <-wrote; err == nil {
		t.Error("the writer wrote more than fits")
	}
}

// A host that doesn't answer keeps nobody for longer than he wants to wait, and what it
// leaves behind is bounded.
func TestSilentHost(t *testing.T) {
	p := newPair(t)
	p.dial(t) // nobody accepts
	var wg sync.WaitGroup
	began := time.Now()
	for range 2 * backlog {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := p.g.To(public(p.key)).Open(ctx, 1, 1); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v", err)
			}
		})
	}
	wg.Wait()
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("it took %v", took)
	}
	if n := len(p.g.uplinks(public(p.key))[0].opening); n > backlog {
		t.Errorf("%d openings are left", n)
	}
}

// What a task says reaches the user to the last byte, and a user who goes away ends the
// task's connection.
func TestJoin(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	type sum struct{ from, to int64 }
	sums := make(chan sum, 2)
	go func() {
		for {
			r, c, err := u.Accept()
			if err != nil {
				return
			}
			task, err := net.Dial("tcp", ln.Addr().String())
			if err != nil || r.Take() != nil {
				t.Errorf("dial: %v", err)
				return
			}
			go func() { from, to := Join(c, task); sums <- sum{from, to} }()
		}
	}()
	const size = windowMax + 12345
	answered := make(chan error, 2)
	go func() {
		for range 2 {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			if _, err := io.ReadFull(c, make([]byte, 5)); err != nil {
				answered <- err
				continue
			}
			_, _ = c.Write(make([]byte, size))
			_ = c.(*net.TCPConn).CloseWrite()
			_, err = c.Read(make([]byte, 1)) // until the user's end
			_ = c.Close()
			answered <- err
		}
	}()
	c, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(io.Discard, c); n != size || err != nil {
		t.Errorf("got %d bytes and %v, want %d", n, err, size)
	}
	_ = c.Close()
	if got := <-sums; got != (sum{5, size}) {
		t.Errorf("counted %+v", got)
	}
	if err := <-answered; !errors.Is(err, io.EOF) {
		t.Errorf("the task got %v, want the user's end", err)
	}
	if c, err = p.g.To(public(p.key)).Open(t.Context(), 1, 1); err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	if err := <-answered; !errors.Is(err, io.EOF) {
		t.Errorf("the task got %v of a user who went away, want its end", err)
	}
}

// An answer that breaks off on the host is a broken one for the user, and the connection's
// other streams go on.
func TestAbort(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	aborts := make(chan struct{})
	go func() {
		for {
			r, c, err := u.Accept()
			if err != nil {
				return
			}
			go func() {
				_ = r.Take()
				_, _ = c.Write([]byte("half"))
				<-aborts
				if r.Lease == 1 {
					Abort(c)
					return
				}
				_, _ = c.Write([]byte("half"))
				_ = c.Close()
			}()
		}
	}()
	broken, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := p.g.To(public(p.key)).Open(t.Context(), 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(broken, make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	close(aborts)
	if b, err := io.ReadAll(broken); err == nil {
		t.Errorf("got %q for the whole", b)
	}
	if b, err := io.ReadAll(whole); err != nil || string(b) != "halfhalf" {
		t.Errorf("got %q, %v", b, err)
	}
	_, _ = broken.Close(), whole.Close()
	p.awaitNoStreams(t, u)
}

// A relay that is about to end gets no new streams, and keeps those that it has.
func TestLeave(t *testing.T) {
	p := newPair(t)
	old := p.dial(t)
	go echo(old)
	kept, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	next := p.dial(t)
	go echo(next)
	if err := old.Leave(); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		c, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
	}
	if old.Streams() != 1 || next.Streams() != 20 {
		t.Errorf("the old connection has %d streams, the new one %d", old.Streams(), next.Streams())
	}
	if _, err := kept.Write([]byte("x")); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadFull(kept, make([]byte, 1)); err != nil {
		t.Error(err)
	}
}

func TestTooManyConnections(t *testing.T) {
	p := newPair(t)
	for range uplinksMax {
		p.dial(t)
	}
	var refused *Refused
	if _, err := Dial(t.Context(), p.addr, public(p.gate), p.key); !errors.As(err, &refused) || refused.Reason != TooMany {
		t.Errorf("got %v", err)
	}
}

func TestAbsurdHeaders(t *testing.T) {
	p := newPair(t)
	u := p.dial(t)
	go echo(u)
	session := p.g.uplinks(public(p.key))[0].session
	for name, tc := range map[string]struct {
		header string
		want   Reason
	}{
		"empty":              {"\x00", BadHeader},
		"short":              {"\x03abc", BadHeader},
		"no lease":           {"\x0c\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01", BadHeader},
		"no epoch":           {"\x0c\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00", BadHeader},
		"of a later version": {"\x0e\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x01xy", accepted},
	} {
		s, err := session.OpenStream()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Write([]byte(tc.header)); err != nil {
			t.Fatal(err)
		}
		got := accepted
		var refused *Refused
		if err := readAnswer(s); errors.As(err, &refused) {
			got = refused.Reason
		} else if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
		_ = s.Close()
	}
}

func TestAnswers(t *testing.T) {
	for name, tc := range map[string]struct{ said, want string }{
		"cut off":      {"\x04", "not the slot's holder"},
		"half a word":  {"\x04\x09mov", "not the slot's holder: mov"},
		"control":      {"\x05\x04a\x1b\n\xff", "no such service: a???"},
		"a later one":  {"\xc8\x00", "refused for reason 200"},
		"nothing said": {"", "EOF"},
	} {
		if err := readAnswer(strings.NewReader(tc.said)); err == nil || err.Error() != tc.want {
			t.Errorf("%s: got %v, want %s", name, err, tc.want)
		}
	}
	var b bytes.Buffer
	_ = writeAnswer(&b, NoListener, strings.Repeat("x", 1000))
	if err := readAnswer(&b); err == nil || b.Len() != 0 {
		t.Errorf("a long message: got %v, %d bytes are left", err, b.Len())
	}
}
