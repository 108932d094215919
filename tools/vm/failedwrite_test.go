package vm

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/client"
)

// Rule P1 on a real kernel: a write fails, the process starts again, and later the power goes.
func TestFailedWrite(t *testing.T) {
	if _, err := os.Stat("/tests/bin/joule"); err != nil {
		t.Skip(needsMachine)
	}
	t.Run("Raft's log", func(t *testing.T) { testServer(t, "raft/log/*.wal") })
	t.Run("the journal", func(t *testing.T) { testServer(t, "journal/*.jl") })
	t.Run("a host's usage", testSpool)
	t.Run("a cashier that restarts", func(t *testing.T) { testCashier(t, true) })
	t.Run("a cashier that goes on", func(t *testing.T) { testCashier(t, false) })
}

// server is a `joule server` of its own, with one customer.
type server struct {
	t        *testing.T
	api      joulev1connect.SettlementServiceClient
	config   string
	process  *os.Process
	ended    chan struct{}
	tried    int
	accepted int64
}

func (s *server) start() {
	var output bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), "/tests/bin/joule", "server", "--config", s.config)
	cmd.Stdout, cmd.Stderr = &output, &output
	testkit.NoError(s.t, cmd.Start())
	ended := make(chan struct{})
	s.process, s.ended = cmd.Process, ended
	go func() {
		_ = cmd.Wait() // it is meant to fail
		close(ended)
	}()
	s.t.Cleanup(func() { <-ended })
	testkit.Eventually(s.t, 2*time.Minute, "the server's start", func() error {
		select {
		case <-ended:
			s.t.Fatalf("the server has ended:\n%s", &output)
		default:
		}
		_, err := s.api.CreateCustomer(s.t.Context(), &joulev1.CreateCustomerRequest{Key: "acme", Name: "acme", Namespace: "acme"})
		return err
	})
}

func (s *server) stop(signal os.Signal) {
	testkit.NoError(s.t, s.process.Signal(signal))
	<-s.ended
}

// deposit pays in one nano-USD, with a reference of about the given length.
func (s *server) deposit(length int) error {
	s.tried++
	ref := fmt.Sprint(s.tried, strings.Repeat("x", length))
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	_, err := s.api.Deposit(ctx, &joulev1.DepositRequest{Key: fmt.Sprint(s.tried), Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 1, Ref: ref})
	if err == nil {
		s.accepted++
	}
	return err
}

func (s *server) balance() (sum int64) {
	for _, account := range testkit.Must(s.api.ListAccounts(s.t.Context(), &joulev1.ListAccountsRequest{Name: "acme"})).Accounts {
		sum += account.Balance
	}
	return sum
}

// used returns how many bytes a small or preallocated file has in use.
func used(path string) int {
	f := testkit.Must(os.Open(path))
	defer func() { _ = f.Close() }()
	return len(bytes.TrimRight(testkit.Must(io.ReadAll(io.LimitReader(f, 1<<20))), "\x00"))
}

func testServer(t *testing.T, pattern string) {
	disk := newFaultyDisk(t)
	s := &server{t: t, api: testkit.Must(client.Dial("http://127.0.0.1:7533", "")), config: filepath.Join(t.TempDir(), "server.hcl")}
	testkit.WriteFile(t, s.config, fmt.Sprintf("data_dir = %q\nlisten = \"127.0.0.1:7533\"\n", disk.dir+"/data"))
	s.start()
	file := testkit.Must(filepath.Glob(filepath.Join(disk.dir, "data", pattern)))[0]
	// The write must run past the failing page, or the next one would write that page again.
	for pageSize-used(file)%pageSize > 200 {
		testkit.NoError(t, s.deposit(0))
	}
	syscall.Sync()
	disk.failPage(file, used(file)/pageSize)
	t.Logf("the deposit whose write fails: %v", s.deposit(100))
	select {
	case <-s.ended:
	case <-time.After(time.Minute):
		t.Fatal("the server goes on after a failed write")
	}
	disk.repair()

	s.start()
	for range 100 {
		testkit.NoError(t, s.deposit(0))
	}
	s.stop(syscall.SIGTERM) // which syncs the journal, as a snapshot would
	s.start()
	disk.cutPower(func() { s.stop(syscall.SIGKILL) })

	s.start()
	if got := s.balance(); got < s.accepted || got > int64(s.tried) {
		t.Errorf("%d of %d acknowledged deposits are left", got, s.accepted)
	}
}

func testSpool(t *testing.T) {
	disk := newFaultyDisk(t)
	path := filepath.Join(disk.dir, "spool")
	open := func() *spool.Spool { return testkit.Must(spool.Open(path, slog.New(slog.DiscardHandler))) }
	s := open()
	disk.failPage(path, 1)
	if err := s.PutTodo(spool.Todo{Key: "failed", Value: bytes.Repeat([]byte("x"), 3*pageSize)}); err == nil {
		t.Fatal("the write didn't fail")
	}
	_ = s.Close() // it may repeat the error
	disk.repair()

	s = open()
	testkit.NoError(t, s.PutTodo(spool.Todo{Key: "acknowledged", Value: []byte("x")}))
	want := len(testkit.Must(s.Todos()))
	disk.cutPower(func() { _ = s.Close() })

	s = open()
	if got := len(testkit.Must(s.Todos())); got != want || s.SetAside() != "" {
		t.Errorf("%d of %d notes are left; set aside as damaged: %q", got, want, s.SetAside())
	}
	testkit.NoError(t, s.Close())
}

func testCashier(t *testing.T, restart bool) {
	disk := newFaultyDisk(t)
	open := func() *cashier.Store { return testkit.Must(cashier.OpenStore(disk.dir, slog.New(slog.DiscardHandler))) }
	s := open()
	// bbolt commits by writing its first and its second page in turn.
	disk.failPage(filepath.Join(disk.dir, "cashier.db"), 0)
	name := "first"
	if err := s.Pin(name, "sent"); err == nil {
		name = "second"
		if err := s.Pin(name, "sent"); err == nil {
			t.Fatal("no write failed")
		}
	}
	disk.repair()
	if restart {
		testkit.NoError(t, s.Close())
		s = open()
	}
	testkit.NoError(t, s.Pin(name, "sent")) // which writes nothing if it finds the value
	disk.cutPower(func() { _ = s.Close() })

	s = open()
	if err := s.Pin(name, "not sent"); err == nil {
		t.Error("the store has forgotten what it had confirmed")
	}
	testkit.NoError(t, s.Close())
}
