// Package overview tells people how their money, jobs, hosts and servers are doing. It joins the
// ledger with what this server hears and what Nomad knows, and puts the result in words that
// need no knowledge of Nomad. It changes nothing, and leaves checking rights to package server.
//
// Open pages ask every few seconds. So it never visits all leases, holds the ledger's lock for a
// bounded number of rows at a time, and caches the answers of other processes.
package overview

import (
	"context"
	"fmt"
	"math"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/tasklog"
	"github.com/joulecloud/joule/settlement/vitals"
	"github.com/joulecloud/joule/settlement/witness"
)

// Node is this server's replica of the ledger. A call makes its first read with Read, as fresh
// as the caller wants it, and the others with ReadHere.
type Node interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
	ReadHere(fn func(*ledger.Ledger)) error
	Status() node.Status
	Sums() (usd, joule int64)
}

// History is the journal.
type History interface {
	EntriesOfLease(ctx context.Context, lease ledger.LeaseID, r journal.Range) ([]ledger.Entry, error)
}

// Nomad is the part of nomad.Client that overviews use.
type Nomad interface {
	Ping(ctx context.Context) error
	Nodes(ctx context.Context) ([]nomad.Node, error)
	Unplaced(ctx context.Context) ([]nomad.Unplaced, error)
	Jobs(ctx context.Context, namespace string) (map[string]*nomad.Job, error)
	LogTail(ctx context.Context, namespace, alloc, task, stream string, size int) ([]byte, error)
}

// Cluster is this server among the others.
type Cluster interface {
	Peers() []cluster.Peer
	Moves(ctx context.Context, pool ledger.PoolID) (*joulev1.MovesResponse, error)
}

// Services lists the pools that serve users.
type Services interface {
	Services() (list []*services.Service, whole bool, changed <-chan struct{})
}

// Sources are what overviews are made from.
type Sources struct {
	Server   string // this one's name
	Unfolded bool   // every host, job and fine gets an alert of its own, however many there are
	Node     Node
	History  History
	Witness  *witness.Witness
	Nomad    Nomad    // may be nil
	Cluster  Cluster  // may be nil
	Services Services // may be nil

	TaskLogs    *tasklog.Store // may be nil
	PaymentPage bool           // customers can add money by themselves

	Market     market.Rules
	WarmImages *market.WarmImages // may be nil

	TenantAlerts func() []*joulev1.Alert // jobs that hold room without paying; may be nil

	CardKillers func(namespace string) []nomadstate.CardKiller // the stopped ones; may be nil

	Stall        func() nomadstate.Stall // may be nil
	NomadProbe   func() error            // may be nil
	VolumesProbe func() error            // may be nil

	VolumesUsage func() (used uint64, limit *uint64) // of the whole bucket; may be nil

	Now      func() time.Time
	Vitals   func() vitals.Report
	Heard    func(host uint32) (silent time.Duration, ever bool)
	Gateways func() []Gateway
	GroupOf  func(stored string) string                                      // a lease's group as its job names it
	Owed     func(context.Context) (map[ledger.AccountID]ledger.NUSD, error) // to suppliers, by their accounts

	GatewayStatuses func() []*joulev1.GatewayStatus // may be nil

	PastJob func(context.Context, ledger.CustomerID, string) (ledger.Job, error) // sums up a job that the ledger has forgotten; may be nil

	EndedRuns func(ctx context.Context, namespace string) ([]nomad.EndedRun, error) // may be nil
}

// Overview answers the procedures of overview.proto. It is safe for concurrent use.
type Overview struct {
	src    Sources
	timing timing
	began  time.Time

	ping     cache[struct{}, struct{}]
	nodes    cache[struct{}, map[string]*nomad.Node]
	unplaced cache[struct{}, []nomad.Unplaced]
	jobs     cache[string, map[string]*nomad.Job]
	ended    cache[string, []nomad.EndedRun]
	logs     cache[logKey, []byte]
	sizes    cache[ledger.PoolID, *joulev1.MovesResponse]
	owed     cache[struct{}, map[ledger.AccountID]ledger.NUSD]

	reasons     moveReasons
	withdrawals openRows
	payouts     openRows // withdrawals that are or may become news
	fines       openRows
	cashiers    cashiers
}

// New returns an Overview. It does nothing until it is asked.
func New(src Sources) *Overview {
	return &Overview{src: src, timing: defaultTiming, began: src.Now(), withdrawals: openRows{next: nextWithdrawal}, payouts: openRows{next: nextWithdrawal}}
}

func (o *Overview) now() ledger.Time { return ledger.Time(o.src.Now().UnixMilli()) }

// rowsPerRead bounds the work under one hold of the ledger's lock.
const rowsPerRead = 512

// scan calls step until it returns false, and releases the ledger's lock every rowsPerRead calls.
func (o *Overview) scan(ctx context.Context, step func(*ledger.Ledger) bool) error {
	for more := true; more && ctx.Err() == nil; {
		err := o.src.Node.ReadHere(func(l *ledger.Ledger) {
			for n := 0; n < rowsPerRead && more; n++ {
				more = step(l)
			}
		})
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// each visits items under the ledger's lock, as scan does.
func each[T any](ctx context.Context, o *Overview, items []T, visit func(*ledger.Ledger, T)) error {
	return o.scan(ctx, func(l *ledger.Ledger) bool {
		if len(items) > 0 {
			visit(l, items[0])
			items = items[1:]
		}
		return len(items) > 0
	})
}

// Page selects up to Size rows with ids above After.
type Page struct {
	After uint32
	Size  int
}

// ids returns the page's part of the ids from first to last.
func (p Page) ids(first, last uint32) (ids []uint32, more bool) {
	for id := max(p.After, first-1); id < last; id++ {
		if len(ids) == p.Size {
			return ids, true
		}
		ids = append(ids, id+1)
	}
	return ids, false
}

// missing refuses a name that is empty or unknown.
func missing(field, name string) error {
	if name == "" {
		return &ledger.Error{Code: ledger.CodeInvalid, Msg: field + ": must not be empty"}
	}
	return &ledger.Error{Code: ledger.CodeNotFound, Msg: fmt.Sprintf("%s %.140q does not exist", field, name)}
}

func balance(l *ledger.Ledger, account string, cur ledger.Currency) int64 {
	a, _ := l.AccountByName(account, cur)
	return a.Balance
}

// plus adds two amounts that aren't negative. It saturates, since suppliers choose the prices.
func plus[T ~int64](a int64, b T) int64 { return a + min(int64(b), math.MaxInt64-a) }

// The severities.
const (
	good     = joulev1.Severity_SEVERITY_OK
	idle     = joulev1.Severity_SEVERITY_IDLE
	warning  = joulev1.Severity_SEVERITY_WARNING
	critical = joulev1.Severity_SEVERITY_CRITICAL
)

func condition(severity joulev1.Severity, summary, detail, advice string) *joulev1.Condition {
	return &joulev1.Condition{Severity: severity, Summary: summary, Detail: detail, Advice: advice}
}
