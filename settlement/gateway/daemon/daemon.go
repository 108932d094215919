package daemon

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/reload"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// Addresses are the addresses that a gateway listens on; "" for a listener that is off.
type Addresses struct{ HTTPS, HTTP, Hosts, Metrics string }

// Run runs a gateway until ctx ends or it fails; everything it started has stopped when it
// returns. cfg must have passed Validate. ready, unless nil, is called once it listens.
func Run(ctx context.Context, cfg Config, version string, log *slog.Logger, ready func(Addresses)) (err error) {
	token, err := reload.New(cfg.token, cfg.TokenFile)
	if err != nil {
		return err
	}
	pairs, err := cfg.pairs()
	if err != nil {
		return err
	}
	limits, err := cfg.Limits.limits()
	if err != nil {
		return err
	}
	proxies, err := cfg.proxies()
	if err != nil {
		return err
	}
	// A new key at each start: hosts hear of it from the servers, and there is nothing to keep.
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	var table *gateway.Table
	tunnels, err := tunnel.NewGateway(key, func(k ed25519.PublicKey) bool { return table.Known(k) })
	if err != nil {
		return err
	}
	table = gateway.NewTable(cfg.Domain, limits, gateway.Hosts{Gateway: tunnels})
	if !cfg.TrustNames {
		table.RequireDNSProof(net.DefaultResolver)
	}
	handler := gateway.NewHandler(limits, table, log)
	handler.Trust(proxies)

	ports := &ports{log: log, failed: make(chan error, 4)}
	defer func() { err = errors.Join(err, ports.close()) }()
	defer tunnels.Close()
	running, resetStreams := context.WithCancel(context.WithoutCancel(ctx))
	defer resetStreams()
	streams := gateway.NewStreams(running, handler, tunnels)
	var at Addresses
	if cfg.Hosts != "" {
		ln, err := ports.listen("hosts", cfg.Hosts, &at.Hosts)
		if err != nil {
			return err
		}
		ports.serve(func() error { return tunnels.Serve(ln) })
	}
	certs := &certificates{pairs: pairs, awaitServices: table.AwaitReady}
	servers := &serverClients{}
	departure := &departure{began: time.Now()}
	users := departure.watch(handler)
	plain := gateway.NewServer(limits, users, log)
	if cfg.HTTPS != "" {
		ln, err := ports.listen("https", cfg.HTTPS, &at.HTTPS)
		if err != nil {
			return err
		}
		if cfg.ACME != nil {
			if certs.acme, err = newACMEIssuer(cfg.ACME, cfg.ACME.policy(table.Certifies, table.Serves), log); err != nil {
				return err
			}
			certs.acme.manager.Cache = newSharedCache(cfg.ACME, servers, log)
		}
		s := gateway.NewServer(limits, users, log)
		s.TLSConfig = usersTLS(certs, nil)
		if cfg.Hosts == "" {
			s.TLSConfig = usersTLS(certs, tunnels.TLS())
			s.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
				tunnel.Protocol: func(_ *http.Server, c *tls.Conn, _ http.Handler) { tunnels.Take(c) }}
		}
		ports.users = append(ports.users, s)
		ports.serve(func() error { return s.ServeTLS(ln, "", "") })
		plain.Handler = certs.acme.withHTTPChallenge(toHTTPS(at.HTTPS, proxies, users))
	}
	if cfg.HTTP != "" {
		ln, err := ports.listen("http", cfg.HTTP, &at.HTTP)
		if err != nil {
			return err
		}
		ports.users = append(ports.users, plain)
		ports.serve(func() error { return plain.Serve(ln) })
	}
	tcpPorts, tcpErr := ports.serveTCP("tcp", cfg.TCP, certs, streams.ServeTCP)
	mysqlPorts, mysqlErr := ports.serveTCP("mysql", cfg.MySQL, certs, streams.ServeMySQL)
	if err := errors.Join(tcpErr, mysqlErr); err != nil {
		return err
	}
	if cfg.Metrics != "" {
		ln, err := ports.listen("metrics", cfg.Metrics, &at.Metrics)
		if err != nil {
			return err
		}
		s := gateway.NewServer(limits, metrics(table, tunnels, handler, pairs, departure), log)
		ports.users = append(ports.users, s)
		ports.serve(func() error { return s.Serve(ln) })
	}

	hello := &joulev1.GatewayHello{Domain: cfg.Domain, Version: version, TcpPorts: tcpPorts, MysqlPorts: mysqlPorts, Coordinates: cfg.Coordinates,
		Gateway: &joulev1.Gateway{Name: cfg.Name, Address: cfg.Advertise, PublicKey: public, Measures: true}}
	if addr, err := netip.ParseAddrPort(cmp.Or(at.HTTPS, at.HTTP)); err == nil && len(proxies) == 0 { // behind a proxy, users see other ports
		hello.PlainHttp, hello.Port, hello.Acme = at.HTTPS == "", uint32(addr.Port()), cfg.ACME != nil
	}
	userPorts := slices.DeleteFunc([]string{at.HTTPS, at.HTTP}, func(addr string) bool { return addr == "" })
	report, stopReports := startReports(ctx, &cfg, &gateway.Prober{Table: table, Ports: userPorts}, log)
	defer stopReports()
	stop, err := followServers(context.WithoutCancel(ctx), &cfg, token.Get, servers, gateway.Follower{Table: table, Log: log, Hello: hello, Report: report}) // slots move while it stops, too
	if err != nil {
		return err
	}
	defer stop()
	log.LogAttrs(ctx, slog.LevelInfo, "gateway listens", slog.String("https", at.HTTPS), slog.String("http", at.HTTP), slog.String("hosts", at.Hosts), slog.String("domain", cfg.Domain))
	if ready != nil {
		ready(at)
	}
	select {
	case <-ctx.Done():
		departure.leave()
	case err = <-ports.failed:
	}
	ports.drain(departure, handler)
	return err
}

// toHTTPS leads users to the port that has TLS. Those whose TLS a trusted proxy has ended go
// to next, since a redirect would bring them back here for ever.
func toHTTPS(addr string, proxies gateway.TrustedProxies, next http.Handler) http.Handler {
	_, port, _ := net.SplitHostPort(addr)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if proxies.HTTPS(r) {
			next.ServeHTTP(w, r)
			return
		}
		host := r.Host
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
		if port != "443" {
			host = net.JoinHostPort(host, port)
		}
		http.Redirect(w, r, "https://"+host+r.URL.RequestURI(), http.StatusPermanentRedirect)
	})
}

// ports are what a gateway listens on.
type ports struct {
	log       *slog.Logger
	listeners []net.Listener
	forUsers  []net.Listener // all but that for hosts
	users     []*http.Server
	serving   sync.WaitGroup
	failed    chan error
}

func (p *ports) listen(name, addr string, at *string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	p.listeners = append(p.listeners, ln)
	if name != "hosts" {
		p.forUsers = append(p.forUsers, ln)
	}
	*at = ln.Addr().String()
	return ln, nil
}

func (p *ports) serve(fn func() error) {
	p.serving.Go(func() {
		if err := fn(); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			select {
			case p.failed <- err:
			default:
			}
		}
	})
}

// close ends every connection.
func (p *ports) close() (err error) {
	for _, s := range p.users {
		if cerr := s.Close(); !errors.Is(cerr, net.ErrClosed) {
			err = errors.Join(err, cerr)
		}
	}
	for _, ln := range p.listeners {
		if cerr := ln.Close(); !errors.Is(cerr, net.ErrClosed) {
			err = errors.Join(err, cerr)
		}
	}
	p.serving.Wait()
	return err
}
