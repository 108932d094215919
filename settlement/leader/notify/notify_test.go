package notify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/overview"
	"github.com/joulecloud/joule/settlement/wire"
)

// cluster is a ledger with a leader, in virtual time. Receiver 1 never answers.
type cluster struct {
	t      *testing.T
	depose func()

	mu      sync.Mutex
	l       *ledger.Ledger
	news    overview.News
	refuses string   // the text that receiver 2 doesn't take
	taken   []string // by receiver 2
}

func (c *cluster) locked(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *cluster) Read(_ context.Context, fn func(*ledger.Ledger) error) (err error) {
	c.locked(func() { err = fn(c.l) })
	return err
}

func (c *cluster) Submit(_ context.Context, env ledger.Envelope) (res ledger.Result, _ error) {
	c.locked(func() { res = c.l.Apply(ledger.Time(time.Now().UnixMilli()), &env) })
	return res, nil
}

func (c *cluster) send(ctx context.Context, to *ledger.Receiver, m ledger.Message) error {
	if to.ID == 1 {
		<-ctx.Done()
		return ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.Text == c.refuses {
		return errors.New("refused")
	}
	c.taken = append(c.taken, m.Text)
	return nil
}

// elect starts a new leader, which knows only a snapshot.
func (c *cluster) elect() {
	c.depose()
	var snapshot bytes.Buffer
	err := wire.WriteSnapshot(&snapshot, c.l, nil)
	if err == nil {
		c.l, _, err = wire.ReadSnapshot(&snapshot)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	n := Notifier{Node: c, Send: c.send, Log: slog.New(slog.DiscardHandler), News: func(context.Context, ledger.Party, string) (news overview.News, _ error) {
		c.locked(func() { news = c.news })
		return news, nil
	}}
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	c.depose = func() { cancel(); running.Wait() }
}

// during lets time pass with these notices.
func (c *cluster) during(d time.Duration, notices ...overview.Notice) {
	c.locked(func() { c.news.Notices = notices })
	time.Sleep(d)
	synctest.Wait()
}

func (c *cluster) want(texts ...string) {
	c.t.Helper()
	if !slices.Equal(c.taken, texts) {
		c.t.Errorf("got %q, want %q", c.taken, texts)
	}
	c.locked(func() { c.taken = nil })
}

func inCluster(t *testing.T, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, l: ledger.New(), depose: func() {}}
		for _, address := range []string{"dead", "alive"} {
			_, _ = c.Submit(t.Context(), ledger.Envelope{Key: address, Command: &ledger.AddReceiver{Party: ledger.PartyTreasury, Channel: ledger.ChannelWebhook, Address: address}})
		}
		c.elect()
		defer func() { c.depose() }()
		test(c)
	})
}

func silent(host string) overview.Notice {
	return overview.Notice{Cause: host, Code: "host_silent", Text: host}
}

func event(code string) overview.Notice {
	return overview.Notice{Cause: code, Code: code, Text: code, Event: true}
}

func TestOneMessageForOneCause(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.during(time.Minute, silent("rebooted"))
		for range 5 {
			c.during(10*time.Minute, silent("h1"), silent("h2"))
			c.elect()
			c.during(2 * time.Hour)
		}
		c.want("h1\n\nh2")

		c.locked(func() { c.news.Partial = true })
		c.during(2 * quiet)
		c.locked(func() { c.news.Partial = false })
		c.during(time.Hour, silent("h1"))
		c.want()

		c.during(quiet + time.Minute)
		c.during(time.Hour, silent("h1"))
		c.want("h1")
	})
}

func TestRepeatedUntilTaken(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.locked(func() { c.refuses = "fine" })
		c.during(time.Minute, event("fine"), event("payout"))
		c.want("payout")
		c.elect()
		c.during(24 * time.Hour)
		c.locked(func() { c.refuses = "" })
		c.during(2 * backoffMax)
		c.want("fine")
	})
}

func TestDeadReceiverHoldsNobodyUp(t *testing.T) {
	inCluster(t, func(c *cluster) {
		old := event("before_it_was_added")
		old.At = 1
		c.during(interval, event("fine"), old)
		c.want("fine")
	})
}

func TestManyCausesFitOneMessage(t *testing.T) {
	var due []overview.Notice
	for i := range 5000 {
		due = append(due, silent(fmt.Sprint("host-", i)))
	}
	if m := compose(1, due); len(m.Causes) != len(due) || len(m.Text) > ledger.MessageBytesMax || !strings.HasSuffix(m.Text, "more like these.") {
		t.Errorf("got %d causes and %q", len(m.Causes), m.Text)
	}
}
