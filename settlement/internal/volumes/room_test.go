package volumes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// nextAttempt starts a task of the run that writes a volume.
func (w *world) nextAttempt(name string) (*remote.Volume, *Task) {
	task := w.task("attic", name+":/w")
	task.Job = name
	v := w.as(acme, task, name)
	repeatAsAHost(v)
	return v, task
}

func TestV3_RunsWhoseNewestFilesFitTheQuotaSaveAfterEveryMove(t *testing.T) {
	testkit.Slow(t)
	for story, c := range map[string]struct {
		volumes         []string
		isSent, hasEnds bool
	}{
		"a volume":                      {volumes: []string{"work"}},
		"a checkpoint that was sent":    {volumes: []string{"run.1"}, isSent: true},
		"a sweep":                       {volumes: []string{"run.1", "run.2", "work"}},
		"a sweep whose runs have ended": {volumes: []string{"run.1", "run.2", "run.3"}, isSent: true, hasEnds: true},
	} {
		t.Run(story, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				w.quota = uint64(len(c.volumes)) * mib * 11 / 10
				for _, name := range c.volumes {
					if c.isSent {
						w.put(name, files{"model": noise(99, mib)})
					}
				}
				for _, name := range c.volumes {
					for attempt := range byte(3) {
						v, task := w.nextAttempt(name)
						for save := range byte(3) {
							err := w.write(v, files{"model": noise(3*attempt+save, mib)})
							if _, stored := w.used(); err != nil || stored > 3*w.quota {
								w.t.Fatalf("%s, attempt %d, save %d: %v; %d bytes are stored", name, attempt, save, err, stored)
							}
						}
						if c.hasEnds {
							testkit.NoError(w.t, v.Close(w.t.Context()))
						}
						w.standings.Store(task.Lease, Gone)
					}
					w.has(name, 0, files{"model": noise(8, mib)})
				}
			})
		})
	}
}

func TestV3_RunsThatSaveAtOnceHaveRoom(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 7 * mib / 2
		var runs []*remote.Volume
		for i := range 3 {
			v, _ := w.nextAttempt(fmt.Sprint("run.", i))
			testkit.NoError(w.t, w.write(v, files{"model": noise(1, mib)}))
			runs = append(runs, v)
		}
		for _, v := range runs {
			_, err := sign(w.t.Context(), v, putObject, volume.Object{Upload: w.begin(v), Size: mib}.String())
			testkit.NoError(w.t, err)
		}
	})
}

func TestV3_SnapshotsThatACustomerPinsEndAtThreeTimesTheQuota(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 3 * mib / 2
		w.put("garbage", files{"a": noise(8, mib*7/10)}) // the fourth save waits for it to go
		testkit.Must(w.Remove(w.t.Context(), acme, "garbage", 0))
		v, _ := w.nextAttempt("work")
		for save := range byte(4) {
			testkit.NoError(w.t, w.write(v, files{"model": noise(save, mib)}), w.as(acme, nil, "work").Choose(w.t.Context(), 0))
		}
		w.refuses(w.write(v, files{"model": noise(9, mib)}), "frees space")
	})
}

// A save breaks off if its command overwrites a large file, or if its task is killed.
func TestV3_ASaveHasRoomAfterAnyHistory(t *testing.T) {
	testkit.Slow(t)
	const size = mib / 4
	for seed := range uint64(12) {
		inVirtualTime(t, func(w *world) {
			w.quota = size * 5 / 4
			random := rand.New(rand.NewPCG(seed, 0))
			var v *remote.Volume
			move := func() *Task {
				task := w.task("attic", "run.1:/checkpoint:results")
				v = w.as(acme, task, "run.1")
				repeatSteps(v, 3*time.Second, 11*time.Minute)
				return task
			}
			task := move()
			for step := range byte(8) {
				time.Sleep(time.Duration(random.IntN(60)) * time.Second)
				switch random.IntN(4) {
				case 0:
					w.standings.Store(task.Lease, Gone)
					task = move()
				case 1:
					testkit.Must(sign(w.t.Context(), v, putObject, volume.Object{Upload: w.begin(v), Size: size}.String()))
				default:
					if err := w.write(v, files{"model": noise(step, size)}); err != nil {
						w.t.Fatalf("seed %d, step %d: %v", seed, step, err)
					}
				}
			}
		})
	}
}

func TestV3_ASaveThatBrokeOffDelaysNoLastSave(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 5 * mib / 4
		v := w.as(acme, w.task("attic", "work:/w"), "work")
		testkit.NoError(w.t, w.write(v, files{"model": noise(1, mib)}))
		testkit.Must(sign(w.t.Context(), v, putObject, volume.Object{Upload: w.begin(v), Size: mib}.String()))
		testkit.NoError(w.t, w.write(v, files{"model": noise(2, mib)}))
	})
}

// asLastSave makes one try of each step of a last save.
func (w *world) asLastSave(task *Task, name string) *remote.Volume {
	v := w.as(acme, task, name)
	step := v.Step
	v.Step = func(ctx context.Context, s *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
		s.LastSave = true
		return step(ctx, s)
	}
	return v
}

func TestV3_ALastSaveDoesNotWaitForGarbage(t *testing.T) {
	for story, c := range map[string]struct {
		runs, size int
		isSent     bool
	}{
		"small saves": {1, mib / 5, false}, "large saves": {1, mib * 9 / 10, false},
		"after a move": {1, mib * 9 / 10, true}, "a sweep": {3, mib * 3 / 10, true},
	} {
		t.Run(story, func(t *testing.T) {
			inVirtualTime(t, func(w *world) {
				w.quota = mib
				tasks := map[string]*Task{}
				for i := range c.runs {
					name := fmt.Sprint("run.", i)
					tasks[name] = w.task("attic", name+":/w")
					if c.isSent {
						w.put(name, files{"model": noise(99, c.size)})
					}
				}
				for name, task := range tasks {
					v := w.as(acme, task, name)
					for save := byte(0); w.write(v, files{"model": noise(save, c.size)}) == nil; save++ {
						time.Sleep(time.Second)
					}
				}
				for name, task := range tasks {
					testkit.NoError(w.t, w.write(w.asLastSave(task, name), files{"model": noise(98, c.size)}))
				}
			})
		})
	}
}

func TestV3_AFirstSaveThatBrokeOffDelaysNoLastSave(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 5 * mib / 4
		v := w.asLastSave(w.task("attic", "work:/w"), "work")
		testkit.Must(sign(w.t.Context(), v, putObject, volume.Object{Upload: w.begin(v), Size: mib}.String()))
		testkit.NoError(w.t, w.write(v, files{"model": noise(2, mib)}))
	})
}

func TestV3_AHostThatCallsEverySaveItsLastEndsAtFourTimesTheQuota(t *testing.T) {
	for isPinned, quotas := range map[bool]uint64{false: 4, true: 3} {
		inVirtualTime(t, func(w *world) {
			w.quota = mib
			v := w.asLastSave(w.task("attic", "work:/w"), "work")
			for save := range byte(20) {
				_ = w.write(v, files{"model": noise(save, mib/3)}) // the later ones fail
				if isPinned {
					testkit.NoError(w.t, w.as(acme, nil, "work").Choose(w.t.Context(), 0))
				}
			}
			if _, stored := w.used(); stored > quotas*mib || stored < (quotas-1)*mib {
				w.t.Errorf("%d bytes are stored, want nearly %d MiB", stored, quotas)
			}
		})
	}
}

func TestV3_AStepThatMustWaitGetsNoSignatures(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 5 * mib / 4
		v := w.as(acme, w.task("attic", "work:/w"), "work")
		testkit.Must(sign(w.t.Context(), v, putObject, volume.Object{Upload: w.begin(v), Size: mib}.String()))
		step := &joulev1.VolumeStep{Volume: "work", Action: joulev1.VolumeAction_VOLUME_ACTION_SIGN, SendsSignedHeaders: true, CanWait: true}
		upload := w.begin(v)
		for _, size := range []uint32{100, mib} {
			step.Requests = append(step.Requests, &joulev1.BucketRequest{Operation: putObject, Name: volume.Object{Upload: upload, Size: size}.String()})
		}
		if result := testkit.Must(v.Step(w.t.Context(), step)); !result.Wait || result.Signed != nil {
			w.t.Errorf("got %v", result)
		}
	})
}

func TestV3_APutMayWaitOnlyForGarbage(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = 3 * mib
		run, _ := w.nextAttempt("run.1")
		for save := range byte(5) {
			testkit.NoError(w.t, w.write(run, files{"model": noise(save, mib)}))
		}
		w.refuses(w.write(w.as(acme, nil, "data"), files{"a": "1"}), "garbage collection frees")
		v := w.as(acme, nil, "run.2")
		upload := w.begin(v)
		ask := func(size uint32) (*joulev1.VolumeStepResult, error) {
			return v.Step(w.t.Context(), &joulev1.VolumeStep{Volume: v.Name, Action: joulev1.VolumeAction_VOLUME_ACTION_SIGN, SendsSignedHeaders: true, CanWait: true,
				Requests: []*joulev1.BucketRequest{{Operation: putObject, Name: volume.Object{Upload: upload, Size: size}.String()}}})
		}
		_, err := ask(3 * mib)
		w.refuses(err, "frees space")
		first := testkit.Must(ask(mib))
		time.Sleep(10 * time.Minute)
		if later := testkit.Must(ask(mib)); !first.Wait || later.Wait {
			w.t.Errorf("got %v, and later %v", first, later)
		}
	})
}
