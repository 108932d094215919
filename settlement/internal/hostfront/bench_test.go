package hostfront

import (
	"bufio"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	benchHosts    = 2000
	frontVariable = "JOULE_BENCH_FRONT"
)

// Nomad asks 2,000 nodes for a heartbeat every 40 to 80 s, because max_heartbeats_per_second is 50.
var benchHeartbeat = flag.Duration("heartbeat", 40*time.Second, "the simulated clients' interval")

// pingEvery has a session ping as Nomad's clients and servers do.
func pingEvery(session *yamux.Session) {
	const interval = 30 * time.Second
	time.Sleep(rand.N(interval))
	for {
		if _, err := session.Ping(); err != nil {
			return
		}
		time.Sleep(interval)
	}
}

func benchName(i int) string { return fmt.Sprintf("h%04d", i) }

// benchTLS serves both ends.
func benchTLS() *tls.Config {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	return &tls.Config{Certificates: server.TLS.Certificates, InsecureSkipVerify: true}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkIdleClients measures what the links of 2,000 Nomad clients cost a server, with TLS on both sides.
// Each iteration is a second. The clients and a stub of Nomad run in another process.
func BenchmarkIdleClients(b *testing.B) {
	l := &testLedger{ledger: ledger.New()}
	for i := range benchHosts {
		l.enroll(b, benchName(i))
	}
	config := benchTLS()
	ln, err := tls.Listen("tcp", "127.0.0.1:0", config)
	must(b, err)
	defer func() { _ = ln.Close() }()
	heartbeat := *benchHeartbeat
	if testing.Short() {
		heartbeat = 2 * time.Second // the clients take that long to start
	}
	peers := exec.CommandContext(b.Context(), os.Args[0], "-test.run=^TestBenchmarkPeers$", "-heartbeat", heartbeat.String())
	peers.Env, peers.Stderr = append(os.Environ(), frontVariable+"="+ln.Addr().String()), os.Stderr
	out, err := peers.StdoutPipe()
	must(b, err)
	_, err = peers.StdinPipe()
	must(b, err)
	must(b, peers.Start())
	b.Cleanup(func() { _ = peers.Wait() })
	lines := bufio.NewScanner(out)
	lines.Scan()
	front := startFront(b, l, Settings{Servers: []string{lines.Text()}, Region: "global", TLS: config}, "")
	go func() {
		for i := range benchHosts {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			link, err := front.Open(b.Context(), benchName(i), hostdAddress)
			if err != nil {
				_ = conn.Close() // the other process reports it
				return
			}
			go func() { _ = link.Serve(conn) }()
		}
	}()
	lines.Scan()
	if lines.Text() != "ready" {
		b.Fatal(lines.Text())
	}

	runtime.GC()
	before := cpuTime(b)
	for b.Loop() {
		time.Sleep(time.Second)
	}
	b.ReportMetric(100*(cpuTime(b)-before).Seconds()/b.Elapsed().Seconds(), "%core")
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric(float64(memory.HeapAlloc+memory.StackInuse)/benchHosts/1024, "KiB/host")
	if links := len(front.allLinks(false)); links != benchHosts {
		b.Errorf("%d links are left", links)
	}
}

// TestBenchmarkPeers is the other process of BenchmarkIdleClients.
func TestBenchmarkPeers(t *testing.T) {
	front := os.Getenv(frontVariable)
	if front == "" {
		return
	}
	config := benchTLS()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	fmt.Println(ln.Addr())
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go stubNomad(conn, config)
		}
	}()
	for i := range benchHosts {
		conn, err := tls.Dial("tcp", front, config)
		must(t, err)
		h := newClient(benchName(i))
		h.upstream, err = greet(conn, Settings{})
		must(t, err)
		_, err = h.call("Node.Register", h.registration())
		must(t, err)
		go func() { _, _ = h.call("Node.GetClientAllocs", object{"NodeID": h.node}) }()
		go pingEvery(h.session)
		go func() {
			time.Sleep(rand.N(*benchHeartbeat))
			for {
				if _, err := h.heartbeat(); err != nil {
					return // the benchmark counts the links that are left
				}
				time.Sleep(*benchHeartbeat)
			}
		}()
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// stubNomad answers every call as Nomad answers a heartbeat, except for the query that blocks.
func stubNomad(conn net.Conn, config *tls.Config) {
	_ = expectMode(conn, modeTLS)
	conn = tls.Server(conn, config)
	_ = expectMode(conn, modeMultiplex)
	session, _ := yamux.Server(conn, yamuxConfig())
	go pingEvery(session)
	server := object{"RPCAdvertiseAddr": "10.0.0.1:4647", "Datacenter": "dc1", "RPCMajorVersion": 0, "RPCMinorVersion": 0}
	reply, _ := encode(object{"HeartbeatTTL": *benchHeartbeat, "LeaderRPCAddr": "10.0.0.1:4647", "NumNodes": benchHosts, "Servers": []any{server, server, server},
		"SchedulingEligibility": "eligible", "EvalIDs": nil, "EvalCreateIndex": 0, "NodeModifyIndex": 0, "Features": 0, "Index": 0, "KnownLeader": false})
	for conn, err := session.Accept(); err == nil; conn, err = session.Accept() {
		go func() {
			_ = expectMode(conn, modeCalls)
			s := newStream(conn)
			for h, err := s.readHeader(headerLimits); err == nil && h.ServiceMethod != "Node.GetClientAllocs"; h, err = s.readHeader(headerLimits) {
				_, _ = readValue(s.in, replyLimits)
				_ = s.write(h, reply)
			}
		}()
	}
}
