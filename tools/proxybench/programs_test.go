package proxybench

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/relay"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/gateway/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// The programs that copies of this one are, by their first argument.
const (
	roleTask    = "proxybench-task"    // what users come for
	roleServer  = "proxybench-server"  // Go's HTTP server, which answers by itself
	roleProxy   = "proxybench-proxy"   // Go's reverse proxy as it comes
	roleHandler = "proxybench-handler" // the gateway's handler, which dials the task itself
	roleGateway = "proxybench-gateway" // joule gateway and joule relay with a profile
	roleRelay   = "proxybench-relay"
	roleForeign = "proxybench-foreign" // a test suite's server as the task
)

func TestMain(m *testing.M) {
	role, ok := map[string]func([]string) error{roleTask: task, roleForeign: foreignTask, roleServer: server, roleProxy: proxy, roleHandler: handler, roleGateway: profiledGateway, roleRelay: profiledRelay}[os.Args[0]]
	if !ok {
		os.Exit(m.Run())
	}
	if err := role(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, os.Args[0]+":", err)
		os.Exit(1)
	}
}

const (
	smallBytes = 1 << 10
	bigBytes   = 16 << 20
	taskPort   = 8080 // in its own network
)

// task answers in its own network, and outside for the proxies that can't get in there.
func task([]string) error {
	outside, err := net.FileListener(os.NewFile(3, "outside"))
	if err != nil {
		return err
	}
	if err := loopback.Up(); err != nil {
		return err
	}
	inside, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(taskPort)))
	if err != nil {
		return err
	}
	fmt.Println("ready")
	go accept(outside)
	accept(inside)
	return nil
}

func accept(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go serve(c)
	}
}

// serve answers requests, and discards their bodies.
func serve(c net.Conn) {
	defer func() { _ = c.Close() }()
	page := func(n int) []byte {
		return append(fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\nContent-Length: %d\r\n\r\n", n), make([]byte, min(n, 64<<10))...)
	}
	small, big := page(smallBytes), page(bigBytes)
	r := bufio.NewReader(c)
	for {
		large, bodyBytes := false, 0
		for first := true; ; first = false {
			line, err := r.ReadSlice('\n')
			if err != nil {
				return
			}
			if first {
				large = strings.HasPrefix(string(line), "GET /big ")
			}
			if len(line) <= 2 {
				break
			}
			if n := len(lengthHeader); len(line) > n && bytes.EqualFold(line[:n], lengthHeader) {
				bodyBytes, _ = strconv.Atoi(string(bytes.TrimSpace(line[n:])))
			}
		}
		if _, err := r.Discard(bodyBytes); err != nil {
			return
		}
		if !large {
			if _, err := c.Write(small); err != nil {
				return
			}
			continue
		}
		rest := big[len(big)-64<<10:]
		if _, err := c.Write(big); err != nil {
			return
		}
		for range bigBytes/len(rest) - 1 {
			if _, err := c.Write(rest); err != nil {
				return
			}
		}
	}
}

// untilTold serves at a random port, which it prints, until the process is told to end.
func untilTold(s *http.Server, profile string) error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	return profiled(profile, func(ctx context.Context) error {
		context.AfterFunc(ctx, func() { _ = s.Close() })
		fmt.Println(ln.Addr())
		if err := s.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
}

// profiled runs fn until the process is told to end; profile is a directory, or "".
func profiled(profile string, fn func(context.Context) error) error {
	if profile != "" {
		f, err := os.Create(filepath.Join(profile, os.Args[0]+".pprof"))
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	return fn(ctx)
}

func profiledGateway(args []string) error {
	cfg, err := daemon.Load(args[1])
	if err != nil {
		return err
	}
	return profiled(args[0], func(ctx context.Context) error { return daemon.Run(ctx, cfg, "", slog.New(slog.DiscardHandler), nil) })
}

func profiledRelay(args []string) error {
	cfg, err := hostd.Load(args[1])
	if err != nil {
		return err
	}
	key, err := hostd.ReadKey(cfg.DataDir)
	if err != nil {
		return err
	}
	return profiled(args[0], func(ctx context.Context) error {
		return relay.Run(ctx, relay.Config{DataDir: cfg.DataDir, Socket: cfg.Socket, Key: key}, slog.New(slog.DiscardHandler))
	})
}

func server(args []string) error {
	small, big := make([]byte, smallBytes), make([]byte, 64<<10)
	return untilTold(&http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		if r.URL.Path != "/big" {
			_, _ = w.Write(small)
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(bigBytes))
		for range bigBytes / len(big) {
			_, _ = w.Write(big)
		}
	})}, args[0])
}

func proxy(args []string) error {
	to := &url.URL{Scheme: "http", Host: args[1]}
	p := &httputil.ReverseProxy{Transport: &http.Transport{MaxIdleConnsPerHost: 1000, DisableCompression: true},
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to); r.SetXForwarded() }}
	return untilTold(&http.Server{ReadHeaderTimeout: time.Minute, Handler: p}, args[0])
}

// dialled are tasks without tunnels.
type dialled string

func (d dialled) Open(ctx context.Context, _ ed25519.PublicKey, _ uint64, _ uint32) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", string(d))
}

func handler(args []string) error {
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	limits := gateway.DefaultLimits()
	table := gateway.NewTable(domain, limits, dialled(args[1]))
	api, err := client.DialGateway(args[2], "")
	if err != nil {
		return err
	}
	f := &gateway.Follower{Server: args[2], API: api, Table: table, Log: slog.New(slog.DiscardHandler), Hello: &joulev1.GatewayHello{Domain: domain, Gateway: &joulev1.Gateway{Name: "direct"}}}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go f.Run(ctx)
	return untilTold(gateway.NewServer(limits, gateway.NewHandler(limits, table, log), log), args[0])
}

// firstLine is what a program says when it is ready.
func firstLine(r io.Reader) (string, error) {
	line, err := bufio.NewReader(r).ReadString('\n')
	return strings.TrimSpace(line), err
}
