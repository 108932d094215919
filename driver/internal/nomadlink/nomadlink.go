// Package nomadlink is the loopback port at which a host's Nomad client reaches hostd. The client takes it for
// its only server, and hostd carries each connection to a settlement server. The servers also point the
// client's artifact downloads at this port, where they are confined to public addresses, and its HTTP checks,
// which are confined to their task's network.
package nomadlink

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session"
)

const (
	// holdTime is how long a connection waits for a server. Nomad's client doesn't notice a wait, whereas
	// after an error it asks for new work only with its next heartbeat.
	holdTime = 20 * time.Second

	retryMin   = 50 * time.Millisecond
	retryMax   = 2 * time.Second
	checkEvery = time.Second
	// greetTimeout bounds the wait for a connection's first byte, or for its HTTP request.
	greetTimeout = 10 * time.Second
)

// The first byte of a connection, as in helper/pool in Nomad's source.
const (
	modeTLS       = 0x04
	modeMultiplex = 0x06
)

// Servers are the host's sessions with the settlement servers.
type Servers interface {
	Status() []session.Status
	DialNomad(ctx context.Context, server, hostd string) (net.Conn, error)
}

// Port serves the Nomad client. Its fields must not change after Run is called.
type Port struct {
	Address   string // an IPv4 loopback address and port
	Servers   Servers
	Downloads http.RoundTripper // fetches artifacts
	Tasks     Tasks             // for checks
	Log       *slog.Logger

	mu    sync.Mutex
	fault string
}

// Fault says why the Nomad client's last connection wasn't carried, or "" if it was.
func (p *Port) Fault() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fault
}

// setFault logs a fault unless it is the same as before. nil clears it.
func (p *Port) setFault(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.fault = ""
	} else if err.Error() != p.fault {
		p.fault = err.Error()
		p.Log.Warn("the Nomad client has no link to the servers", "error", err)
	}
}

// Run serves until ctx ends. It keeps trying if the port is taken, since hostd must go on metering.
func (p *Port) Run(ctx context.Context) {
	var conns sync.WaitGroup
	defer conns.Wait()
	for ctx.Err() == nil {
		err := p.listen(ctx, &conns)
		if ctx.Err() == nil {
			p.setFault(err)
			machine.Sleep(ctx, time.Second)
		}
	}
}

func (p *Port) listen(ctx context.Context, conns *sync.WaitGroup) error {
	ln, err := net.Listen("tcp4", p.Address)
	if err != nil {
		return err
	}
	defer func() { _ = ln.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() })
	defer stop()
	p.setFault(nil)
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		// Checking before the next Accept keeps other users from piling up goroutines.
		if err := checkPeer(conn); err != nil {
			p.Log.Debug("refused a connection to nomad_link", "error", err)
			_ = conn.Close()
			continue
		}
		conns.Go(func() { p.serve(ctx, conn) })
	}
}

func (p *Port) serve(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	_ = conn.SetReadDeadline(time.Now().Add(greetTimeout)) // a closed connection fails at its next use
	in := bufio.NewReader(conn)
	first, err := in.Peek(1)
	if err != nil {
		return
	}
	switch first[0] {
	case modeMultiplex:
		_ = conn.SetReadDeadline(time.Time{})
		p.carry(ctx, conn, in)
	case modeTLS:
		p.setFault(errors.New("the Nomad client uses TLS for RPC: remove its tls block"))
	case http.MethodGet[0]:
		p.serveDownload(ctx, conn, in)
	case http.MethodPost[0]: // no download can pose as a check
		p.serveCheck(ctx, conn, in)
	}
}

// carry copies between the Nomad client and a server until one of them ends the connection. The client then
// connects again.
func (p *Port) carry(ctx context.Context, client io.Writer, fromClient io.Reader) {
	link, server := p.connect(ctx)
	if link == nil {
		return
	}
	defer func() { _ = link.Close() }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		_, _ = io.Copy(link, fromClient)
	}()
	go func() {
		defer cancel()
		_, _ = io.Copy(client, link)
	}()
	// A session notices a server that hangs within seconds. Nomad's client would take longer than its heartbeat lasts.
	for machine.Sleep(ctx, checkEvery) {
		connected := p.connectedServers()
		if len(connected) > 0 && !slices.Contains(connected, server) {
			return
		}
	}
}

// connect opens a link through a server with which the host has a session. It returns nil after holdTime.
func (p *Port) connect(ctx context.Context) (link net.Conn, server string) {
	fault := errors.New("no settlement server is connected")
	deadline := time.Now().Add(holdTime)
	pause := retryMin
	for time.Now().Before(deadline) {
		servers := p.connectedServers()
		rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
		for _, server := range servers {
			link, err := p.Servers.DialNomad(ctx, server, p.Address)
			if err == nil {
				p.setFault(nil)
				return link, server
			}
			fault = fmt.Errorf("%s: %w", server, err)
		}
		if len(servers) > 0 {
			pause = min(2*pause, retryMax)
		}
		if !machine.Sleep(ctx, pause) {
			return nil, ""
		}
	}
	p.setFault(fault)
	return nil, ""
}

func (p *Port) connectedServers() []string {
	var urls []string
	for _, status := range p.Servers.Status() {
		if status.Connected {
			urls = append(urls, status.URL)
		}
	}
	return urls
}
