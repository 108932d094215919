package services

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// slowJobs answers with what it knew when it was asked. Each answer takes the next of delays.
type slowJobs struct {
	mu     sync.Mutex
	serves *nomad.Service // nil: the job has ended
	delays []time.Duration
	asked  int
}

func (j *slowJobs) set(serves *nomad.Service, delays ...time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.serves, j.delays, j.asked = serves, delays, 0
}

func (j *slowJobs) Service(context.Context, string, string) (*nomad.Service, error) {
	j.mu.Lock()
	serves, delay := j.serves, time.Duration(0)
	if len(j.delays) > 0 {
		delay, j.delays = j.delays[0], j.delays[1:]
	}
	j.asked++
	j.mu.Unlock()
	time.Sleep(delay)
	return serves, nil
}

func (j *slowJobs) Group(ctx context.Context, _, _, _ string) (*nomad.Group, error) {
	serves, err := j.Service(ctx, "", "")
	if serves == nil {
		return nil, err
	}
	return &nomad.Group{Serves: serves}, err
}

// followedJob is a directory that follows one job with one task, in virtual time.
type followedJob struct {
	*testing.T
	ledger    *books
	nomad     slowJobs
	directory *Directory
	lists     chan []nomad.Group
	index     uint64
}

func serviceAt(port uint16) *nomad.Service {
	return &nomad.Service{Namespace: "acme", Job: "j", Group: "g", Port: port}
}

func followJob(t *testing.T) *followedJob {
	f := &followedJob{T: t, ledger: &books{t: t, l: ledger.New(), news: make(chan struct{}, 1)}, lists: make(chan []nomad.Group)}
	f.ledger.do(
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "p"},
		&ledger.SetRate{NUSDPerJoule: 1e9},
		&ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 360e9}},
		open("a1", "j"))
	f.nomad.set(serviceAt(80))
	f.directory = New(f.ledger, witness.New(), &f.nomad, slog.New(slog.DiscardHandler))
	f.directory.FollowJobs(&JobSource{Next: func(ctx context.Context) ([]nomad.Group, error) {
		select {
		case groups := <-f.lists:
			return groups, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}})
	go f.directory.Run(t.Context())
	f.list(serviceAt(80))
	f.wantPortAfter(time.Second, 80)
	return f
}

// list shows the directory a new version of the job; nil: the job has ended.
func (f *followedJob) list(serves *nomad.Service) {
	f.index++
	var groups []nomad.Group
	if serves != nil {
		groups = []nomad.Group{{Index: f.index, Serves: serves}}
	}
	f.lists <- groups
	synctest.Wait()
}

func (f *followedJob) wantPortAfter(d time.Duration, port uint16) {
	f.Helper()
	time.Sleep(d)
	synctest.Wait()
	list, _, _ := f.directory.Services()
	if len(list) != 1 || list[0].Port != port {
		f.Errorf("got %+v, want one service with port %d", list, port)
	}
}

// Nomad updates an allocation in place a moment after its job has changed, and no new task tells of that.
func TestUpdateInPlaceIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := followJob(t)
		f.list(serviceAt(81))
		f.wantPortAfter(100*time.Millisecond, 80)
		f.nomad.set(serviceAt(81))
		f.wantPortAfter(2*time.Second, 81)
	})
}

// An allocation keeps its old job until it is replaced, which may be never.
func TestOutdatedAllocationIsPolledSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := followJob(t)
		f.list(serviceAt(81))
		f.wantPortAfter(10*time.Minute, 80)
		if f.nomad.asked > 20 {
			t.Errorf("Nomad was asked %d times in ten minutes", f.nomad.asked)
		}
	})
}

func TestLateAnswerDoesNotEndARestartedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := followJob(t)
		f.ledger.do(&ledger.CloseLease{Lease: 1, Reason: ledger.CloseOperator})
		f.wantPortAfter(time.Second, 80)
		f.nomad.set(nil, time.Second)
		f.list(nil)
		f.nomad.set(serviceAt(81), 2*time.Second)
		f.list(serviceAt(81))
		f.wantPortAfter(1500*time.Millisecond, 80)
		f.wantPortAfter(2500*time.Millisecond, 81)
	})
}

func TestLateAnswerDoesNotEndAJobWithANewTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := followJob(t)
		f.ledger.do(&ledger.CloseLease{Lease: 1, Reason: ledger.CloseOperator})
		f.wantPortAfter(time.Second, 80)
		f.nomad.set(nil, time.Second)
		f.list(nil)
		f.nomad.set(serviceAt(81), 2*time.Second)
		f.ledger.do(open("a2", "j"))
		f.wantPortAfter(1500*time.Millisecond, 80)
		f.wantPortAfter(2500*time.Millisecond, 81)
	})
}
