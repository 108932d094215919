package volumes

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var storeSeeds = flag.Uint64("stores", 0, "how many seeds TestSimulatedStore runs, in place of the usual number")

// seedCount returns the number that a flag asks for, or else the usual one. With -short, that is a tenth.
func seedCount(asked, usual uint64) uint64 {
	switch {
	case asked > 0:
		return asked
	case testing.Short():
		return max(1, usual/10)
	default:
		return usual
	}
}

// storeSim has customers, tasks and cleaners use one volume at once. The bucket is slow, fails, loses answers, and is sometimes full.
// Until the upgrade from release 0.6, each step goes to a new server. Then leaders change, and former ones still get steps.
type storeSim struct {
	*world
	isFaulty     atomic.Bool
	isFull       atomic.Bool
	acknowledged sync.Map // files by their manifest
	created      []string // volumes, none of which may be lost

	mu      sync.Mutex
	random  *rand.Rand
	servers []*Store // the last one leads
}

func TestSimulatedStore(t *testing.T) {
	for seed := range seedCount(*storeSeeds, 8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				testkit.NoError(w.t, w.probe(w.t.Context()))
				s := &storeSim{world: w, random: rand.New(rand.NewPCG(seed, 1))}
				w.s3 = s.withFaults(w.s3)
				var compared int
				w.hasOldServer.Store(true)
				defer time.AfterFunc(s.upTo(2*time.Hour), func() { w.hasOldServer.Store(false) }).Stop()
				for range 8 {
					s.playRound()
					compared += s.checkSnapshots()
				}
				if compared == 0 || w.hasOldServer.Load() {
					w.t.Error("no acknowledged snapshot was listed, or the upgrade never came")
				}
				w.cleanUpAfter(0)
			})
		})
	}
}

func (s *storeSim) below(limit int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(limit)
}

func (s *storeSim) upTo(limit time.Duration) time.Duration {
	return time.Duration(1 + s.below(int(limit)))
}

func (s *storeSim) withFaults(plain http.RoundTripper) transportFunc {
	delay := func() {
		if s.below(12) == 0 {
			time.Sleep(s.upTo(4 * time.Minute))
		}
		time.Sleep(s.upTo(100 * time.Millisecond))
	}
	return func(r *http.Request) (*http.Response, error) {
		if !s.isFaulty.Load() {
			return plain.RoundTrip(r)
		}
		delay()
		if s.isFull.Load() && r.Method == http.MethodPut && r.ContentLength > 0 {
			return answerWith(http.StatusInternalServerError), nil
		}
		resp, err := plain.RoundTrip(r)
		delay()
		switch s.below(40) {
		case 0:
			return nil, syscall.ECONNRESET
		case 1, 2:
			return answerWith(http.StatusInternalServerError), nil
		}
		return resp, err
	}
}

func (s *storeSim) server() *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.servers) > 0 && !s.hasOldServer.Load() && s.random.IntN(25) > 0 {
		if s.random.IntN(25) == 0 {
			return s.servers[max(0, len(s.servers)-2)]
		}
		return s.servers[len(s.servers)-1]
	}
	server := s.newServer()
	server.Keep = 20 * time.Minute
	server.probed.Store(true)
	server.guards.Store(s.guards.Load())
	s.servers = append(s.servers, server)
	return server
}

func (s *storeSim) playRound() {
	ctx := s.t.Context()
	cleanUp := func() { _ = s.server().CleanUp(ctx) }
	put := func() { s.putAs(nil) }
	rollBack := func() { _, _ = s.server().RollBack(ctx, acme, "work", s.anySnapshot()) }
	remove := func() {
		id := s.anySnapshot()
		if s.below(20) == 0 {
			id = 0 // the whole volume
		}
		_, _ = s.server().Remove(ctx, acme, "work", id)
	}
	create := func() {
		name := fmt.Sprint("empty-", s.below(1<<30))
		if s.create(s.server(), name) == nil {
			s.created = append(s.created, name)
		}
	}
	fill := func() {
		s.isFull.Store(s.below(4) == 0)
		time.Sleep(s.upTo(3 * time.Minute))
		s.isFull.Store(false)
	}
	s.isFaulty.Store(true)
	var actors sync.WaitGroup
	for _, act := range []func(){cleanUp, cleanUp, put, put, rollBack, remove, create, fill, s.runTask} {
		actors.Go(func() {
			for range 4 {
				time.Sleep(s.upTo(200 * time.Second))
				act()
			}
		})
	}
	actors.Wait()
	time.Sleep(10 * time.Minute)
	s.isFaulty.Store(false)
}

// runTask sometimes starts a task that saves five times, and whose host may be lost meanwhile.
func (s *storeSim) runTask() {
	if s.below(3) > 0 {
		return
	}
	task := s.task("attic", "work:/w")
	end := func() { s.standings.Store(task.Lease, Gone) }
	loss := time.AfterFunc(s.upTo(25*time.Minute), end)
	for range 5 {
		s.putAs(task)
	}
	loss.Stop()
	end()
}

func (s *storeSim) putAs(task *Task) {
	v := s.as(acme, task, "work")
	v.Step = func(ctx context.Context, step *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
		if task == nil {
			return s.server().Step(ctx, acme, nil, step)
		}
		now := *task
		now.Standing = s.standing(task.Lease)
		return s.server().Step(ctx, acme, &now, step)
	}
	content := files{"a": fmt.Sprint("a", s.below(2)), "b": fmt.Sprint("b", s.below(3)), "c": fmt.Sprint("c", s.below(9))}
	if v.Put(s.t.Context(), &volume.Copy{Dir: s.dirWith(content)}) == nil {
		s.acknowledged.Store(v.Head.Manifest, content)
	}
}

// listed returns nothing if the volume is removed, or the bucket fails.
func (s *storeSim) listed() []*joulev1.VolumeSnapshot {
	list, err := s.server().List(s.t.Context(), acme, "work")
	if err != nil {
		return nil
	}
	return list.Volumes[0].Snapshots
}

func (s *storeSim) anySnapshot() uint64 {
	all := s.listed()
	if len(all) == 0 {
		return 1
	}
	return all[s.below(len(all))].Id
}

// checkSnapshots restores each listed snapshot, and returns how many of them were acknowledged.
func (s *storeSim) checkSnapshots() (compared int) {
	for _, name := range s.created {
		_, err := s.List(s.t.Context(), acme, name)
		testkit.NoError(s.t, err)
	}
	for _, snapshot := range s.listed() {
		reader, dir := s.as(acme, nil, "work"), s.t.TempDir()
		reader.Head = snapshot
		if _, err := reader.Get(s.t.Context(), &volume.Copy{Dir: dir}); err != nil {
			s.t.Fatalf("snapshot %d: %v", snapshot.Id, err)
		}
		if want, ok := s.acknowledged.Load(snapshot.Manifest); ok {
			s.dirHas(dir, want.(files))
			compared++
		}
	}
	if counted, stored := s.used(); stored > counted {
		s.t.Errorf("%d bytes count against the quota, but %d are stored", counted, stored)
	}
	return compared
}
