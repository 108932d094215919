package paycheck

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// cluster is a real server, and a host's real calls to it.
type cluster struct {
	*session.Sessions
	t    *testing.T
	url  string
	key  ed25519.PrivateKey
	node *node.Node
}

func (c *cluster) Connected() []string { return []string{c.url} }

func newCluster(t *testing.T) *cluster {
	cfg, log := daemon.Default(), slog.New(slog.DiscardHandler)
	cfg.Name, cfg.DataDir = "s1", t.TempDir()
	cfg.Listen, cfg.RaftAddr, cfg.Nomad = testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve()), "http://"+testkit.Must(loopback.Reserve())
	c := &cluster{t: t, url: "http://" + cfg.Listen, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	cfg.OnOpen(func(n *node.Node) { c.node = n })
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- daemon.Run(t.Context(), cfg, "test", log, func(string) { close(ready) }) }()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Log(err)
		}
	})

	sc := session.Default()
	sc.Host, sc.Class, sc.Version, sc.Key, sc.Servers = "h", "crowd", "test", c.key, []string{c.url}
	sc.Incarnation[0], sc.BootID[0] = 1, 1
	c.Sessions = testkit.Must(session.New(sc, struct{ session.Host }{}, log))
	c.write(&ledger.SetRate{NUSDPerJoule: 50e6}, &ledger.Mint{Amount: 1e15, Ref: "m"}, &ledger.CreateSupplier{Name: "lab"},
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e9, Ref: "pay"})
	for name, key := range map[string][32]byte{"h": [32]byte(c.key.Public().(ed25519.PublicKey)), "other": {1}} {
		c.write(&ledger.EnrollHost{Name: name, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: key}, &ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 1e9}})
	}
	return c
}

func (c *cluster) write(commands ...ledger.Command) (id uint64) {
	for _, cmd := range commands {
		env := ledger.Envelope{Key: rand.Text(), Command: cmd}
		if kind := cmd.Kind(); kind == ledger.KindTick || kind == ledger.KindUsageBatch {
			env.Key = ""
		}
		res := testkit.Must(c.node.Submit(c.t.Context(), env))
		id = testkit.Must(res.ID, res.Err())
	}
	return id
}

func (c *cluster) finalRecord(host string, ms uint64) wire.Record {
	id := c.write(&ledger.OpenLease{Host: host, Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: rand.Text(), Invocation: "1",
		Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 1}})
	return wire.Record{Lease: ledger.LeaseID(id), Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Active: ledger.Totals{WallMs: ms}}
}

func (c *cluster) settle(r wire.Record) {
	batch := &ledger.UsageBatch{Records: []wire.Record{r}}
	testkit.Must(0, c.node.ReadHere(func(l *ledger.Ledger) {
		host, _ := l.Host("h")
		batch.Host = host.ID
	}))
	batch.Signature = [64]byte(ed25519.Sign(c.key, wire.BatchSigningBytes(wire.AppendBatch(nil, batch.Host, batch.Boot, batch.Records))))
	c.write(batch)
}

func TestHostChecksItsPay(t *testing.T) {
	c, dir, now := newCluster(t), t.TempDir(), time.Now()
	newChecker := func() *Checker {
		return New(dir, c.key.Public().(ed25519.PublicKey), func() time.Time { return now }, slog.New(slog.DiscardHandler))
	}
	paid, swallowed, closedEarly, cut := c.finalRecord("h", 500), c.finalRecord("h", 500), c.finalRecord("h", 500), c.finalRecord("h", 3_600_000)
	foreign := c.finalRecord("other", 0)
	checker := newChecker()
	checker.Expect([]wire.Record{paid, swallowed, closedEarly, cut, {Lease: 99, Seq: 1}})
	c.settle(paid)
	c.settle(cut)
	c.write(&ledger.CloseLease{Lease: closedEarly.Lease, Reason: ledger.CloseOperator}, &ledger.CloseLease{Lease: foreign.Lease, Reason: ledger.CloseOperator}, &ledger.Tick{})

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for len(checker.Waiting) > 1 && ctx.Err() == nil {
		checker.Check(ctx, c)
	}
	if faults := checker.Faults(); len(faults) != 2 {
		t.Errorf("before any receipt is overdue: got %q", faults)
	}

	now = now.Add(overdueAfter)
	checker = newChecker()
	checker.Check(ctx, c)
	faults := checker.Faults()
	for _, want := range []string{"L2 has no valid receipt: the servers' log doesn't have it", "L3 is sealed without the final record", "of the 3600000 ms that this host reported"} {
		if len(faults) != 3 || !strings.Contains(fmt.Sprint(faults), want) { // their order depends on when the server seals
			t.Fatalf("after a restart: got %q, want %q", faults, want)
		}
	}

	answer := testkit.Must(c.Receipts(ctx, c.url, []uint64{uint64(foreign.Lease)}, 0))
	if len(answer.Items) > 0 || answer.Missing[0].Reason != joulev1.MissingReceipt_REASON_NOT_FOUND {
		t.Errorf("another host's lease: got %v", fmt.Sprint(answer.Items, answer.Missing))
	}
	now = now.Add(keepFor + time.Second)
	checker.Check(ctx, c)
	if faults := checker.Faults(); len(faults) > 0 {
		t.Errorf("after a week: got %q", faults)
	}
}
