package main

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"filippo.io/torchwood"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// rig has three servers in this process, the stock witness, and an address at which the first
// server answers through a liar.
type rig struct {
	*testing.T
	dir      string
	cfgs     [3]daemon.Config
	stops    [3]func()
	leader   atomic.Pointer[node.Node] // the first server's
	hostKeys []ed25519.PrivateKey
	url      string

	lieInReceipts atomic.Pointer[func(*joulev1.Receipts)]
	lieInBill     atomic.Pointer[func(*joulev1.GetBillResponse)]
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) path(name string) string { return filepath.Join(r.dir, name) }

func newRig(t *testing.T) *rig {
	r := &rig{T: t, dir: t.TempDir()}
	witness := r.startWitness()
	for i := range r.cfgs {
		cfg := daemon.Default()
		cfg.Name = fmt.Sprint("s", i+1)
		cfg.DataDir, cfg.Witnesses = r.path("data/"+cfg.Name), []daemon.WitnessConfig{witness}
		cfg.Listen, cfg.RaftAddr, cfg.Nomad = testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve()), "http://"+testkit.Must(loopback.Reserve())
		r.cfgs[i] = cfg
	}
	r.cfgs[0].OnOpen(r.leader.Store)
	t.Cleanup(r.stopAll)
	r.startLiar()
	return r
}

func stockProgram(name string) string { return testkit.Must(filepath.Abs("../../build/bin/" + name)) }

// startWitness runs litewitness, with an SSH agent in this process for its key.
func (r *rig) startWitness() daemon.WitnessConfig {
	if _, err := os.Stat(stockProgram("litewitness")); err != nil {
		r.Skip("needs the stock witness (make build/bin/litewitness)")
	}
	public, key, err := ed25519.GenerateKey(nil)
	r.ok(err)
	keyring := agent.NewKeyring()
	r.ok(keyring.Add(agent.AddedKey{PrivateKey: key}))
	socket := testkit.Must(net.Listen("unix", r.path("agent")))
	r.Cleanup(func() { _ = socket.Close() })
	go func() {
		if conn, err := socket.Accept(); err == nil {
			_ = agent.ServeAgent(keyring, conn) // until the witness ends
			_ = conn.Close()
		}
	}()
	addr := testkit.Must(loopback.Reserve())
	cmd := exec.CommandContext(r.Context(), stockProgram("litewitness"), "-name", "witness.example", "-db", r.path("witness.db"),
		"-ssh-agent", r.path("agent"), "-key", ssh.FingerprintSHA256(testkit.Must(ssh.NewPublicKey(public))), "-listen", addr)
	r.ok(cmd.Start())
	r.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	r.eventually("the witness listens", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	_, logKey, err := ed25519.GenerateKey(nil)
	r.ok(err)
	r.ok(os.WriteFile(r.path("log.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: testkit.Must(x509.MarshalPKCS8PrivateKey(logKey))}), 0o600))
	return daemon.WitnessConfig{URL: "http://" + addr, Key: testkit.Must(torchwood.NewCosignatureSigner("witness.example", key)).Verifier().String()}
}

// introduceLog does what a witness's owner does with the keys in a policy.
func (r *rig) introduceLog(policy string) {
	key := regexp.MustCompile(`(?m)^log ((joule/\w+)\S+)`).FindStringSubmatch(policy)
	commands := [][]string{{"add-log", "-origin", key[2]}, {"add-key", "-origin", key[2], "-key", key[1]}}
	if _, logKey, public := strings.Cut(policy, "knows the log by the key "); public { // a public witness reads a list of logs
		r.ok(os.WriteFile(r.path("logs"), fmt.Appendf(nil, "logs/v0\nvkey %s\nqpd 1440\ncontact nobody\n", strings.Fields(logKey)[0]), 0o600))
		commands = [][]string{{"pull-logs", "-source", r.path("logs")}}
	}
	for _, args := range commands {
		r.eventually("witnessctl", func() error { // the witness may hold the database's lock
			out, err := exec.Command(stockProgram("witnessctl"), append(args, "-db", r.path("witness.db"))...).CombinedOutput()
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
}

// startLiar serves r.url. It passes every call to the first server, and changes the answers as it is told.
func (r *rig) startLiar() {
	upstream := "http://" + r.cfgs[0].Listen
	hc := testkit.Must(client.HTTPClient(upstream, ""))
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(upstream)))
	proxy.Transport, proxy.ErrorLog = hc.Transport, slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	lieIn[joulev1.GetReceiptsRequest](mux, hc, upstream, joulev1connect.ReceiptServiceGetReceiptsProcedure, &r.lieInReceipts)
	lieIn[joulev1.GetBillRequest](mux, hc, upstream, joulev1connect.SettlementServiceGetBillProcedure, &r.lieInBill)
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	r.Cleanup(server.Close)
	r.url = server.URL
}

func lieIn[Req, Resp any](mux *http.ServeMux, hc *http.Client, upstream, procedure string, lie *atomic.Pointer[func(*Resp)]) {
	honest := connect.NewClient[Req, Resp](hc, upstream+procedure)
	mux.Handle(procedure, connect.NewUnaryHandler(procedure, func(ctx context.Context, in *connect.Request[Req]) (*connect.Response[Resp], error) {
		req := connect.NewRequest(in.Msg)
		req.Header().Set("Authorization", in.Header().Get("Authorization"))
		resp, err := honest.CallUnary(ctx, req)
		if err != nil {
			return nil, err
		}
		if change := lie.Load(); change != nil {
			(*change)(resp.Msg)
		}
		return connect.NewResponse(resp.Msg), nil
	}))
}

// start starts servers, and waits until each knows a leader.
func (r *rig) start(servers ...int) {
	r.Helper()
	ready := make(chan error, 2*len(servers))
	for _, i := range servers {
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		cfg := r.cfgs[i]
		running.Go(func() {
			log := slog.New(slog.NewTextHandler(r.Output(), &slog.HandlerOptions{Level: slog.LevelError})).With("on", cfg.Name)
			err := daemon.Run(ctx, cfg, "test", log, func(string) { ready <- nil })
			ready <- fmt.Errorf("%s has ended: %w", cfg.Name, err)
		})
		r.stops[i] = func() { cancel(); running.Wait() }
	}
	for range servers {
		select {
		case err := <-ready:
			r.ok(err)
		case <-time.After(time.Minute):
			r.Fatal("a server isn't ready")
		}
	}
}

func (r *rig) stopAll() {
	for _, stop := range r.stops {
		if stop != nil {
			stop()
		}
	}
}

func (r *rig) eventually(what string, try func() error) {
	r.Helper()
	testkit.Eventually(r, 90*time.Second, what, try)
}

// try runs a command as a person with a home of their own. It fails unless the exit code is the one
// given, and the pattern matches what it printed. It returns the standard output.
func (r *rig) try(person string, exit int, line, pattern string) (string, error) {
	cmd := exec.Command("joule", strings.Fields(line)...)
	home := r.path("home-" + person)
	cmd.Dir, cmd.Env = r.dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "JOULE_TIMEOUT=60s"}
	if person == "operator" {
		cmd.Env = append(cmd.Env, "JOULE_ADDR=http://"+r.cfgs[0].Listen)
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	_ = cmd.Run() // the exit code is checked
	if cmd.ProcessState.ExitCode() != exit || !regexp.MustCompile("(?s)"+pattern).MatchString(stderr.String()+stdout.String()) {
		return "", fmt.Errorf("%s: joule %s: got exit code %d and\n%s%.3000s\nwant %d and %q", person, line, cmd.ProcessState.ExitCode(), &stderr, &stdout, exit, pattern)
	}
	r.Logf("%s: joule %s\n%s%.700s", person, line, &stderr, &stdout)
	return stdout.String(), nil
}

func (r *rig) prints(person string, exit int, line, pattern string) string {
	r.Helper()
	out, err := r.try(person, exit, line, pattern)
	r.ok(err)
	return out
}

func (r *rig) printsSoon(person string, exit int, line, pattern string) (out string) {
	r.Helper()
	r.eventually(line, func() (err error) {
		out, err = r.try(person, exit, line, pattern)
		return err
	})
	return out
}

func (r *rig) save(name, text string) {
	r.ok(os.WriteFile(r.path(name), []byte(text), 0o600))
	if *keepReceipts != "" && !strings.HasSuffix(name, ".token") {
		r.ok(os.WriteFile(filepath.Join(*keepReceipts, name), []byte(text), 0o644))
	}
}

// write puts a command into the log through the first server, past its API.
func (r *rig) write(cmd ledger.Command) (id uint64) {
	r.Helper()
	env := ledger.Envelope{Command: cmd}
	switch cmd.(type) {
	case *ledger.UsageBatch, *ledger.Forget: // these have no key
	default:
		env.Key = rand.Text()
	}
	r.eventually("write to the log", func() error {
		res, err := r.leader.Load().Submit(r.Context(), env)
		r.ok(res.Err())
		id = res.ID
		return err
	})
	return id
}

func (r *rig) grant(person string, role ledger.Role, party string) {
	r.write(ledgertest.Grant(person, role, party))
	r.save(person+".token", ledgertest.Token(person))
}

func (r *rig) login(person, pattern string) {
	r.Helper()
	r.prints(person, 0, "login "+r.url+" --token-file "+person+".token", pattern)
}

func (r *rig) openLease(customer string) uint64 {
	return r.write(&ledger.OpenLease{Host: "rack-1", Namespace: customer, Job: "job", Group: "main", Task: "main", Alloc: rand.Text(), Invocation: "1",
		Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 64}})
}

// runLease runs a task for 900 ms on the first host, has a key sign its record, and returns the lease's name.
func (r *rig) runLease(customer string, key ed25519.PrivateKey) string {
	id := r.openLease(customer)
	record := ledger.Record{Lease: ledger.LeaseID(id), Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Compact: true, Active: ledger.Totals{WallMs: 900, CPUMs: 450}}
	batch := &ledger.UsageBatch{Host: 1, Records: []ledger.Record{record}}
	batch.Signature = [64]byte(ed25519.Sign(key, wire.BatchSigningBytes(wire.AppendBatch(nil, batch.Host, batch.Boot, batch.Records))))
	r.write(batch)
	return fmt.Sprint("L", id)
}
