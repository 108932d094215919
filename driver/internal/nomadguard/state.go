package nomadguard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"go.etcd.io/bbolt"
)

// clientState is the database from which a Nomad client restores its allocations. Its layout is the same from
// Nomad 1.6 to 1.11: see client/state/db_bolt.go there. It can be opened only while the client isn't running.
type clientState struct{ db *bbolt.DB }

var (
	allocationsBucket = []byte("allocations")
	allocKey          = []byte("alloc")
	taskStateKey      = []byte("task_state")
	localStateKey     = []byte("local_state")
)

func taskBucket(name string) []byte { return []byte("task-" + name) }

// handle matches Nomad's, which encodes bytes and times as strings.
var handle = func() *codec.MsgpackHandle {
	h := &codec.MsgpackHandle{}
	h.RawToString = true
	h.TimeNotBuiltin = true
	h.MapType = reflect.TypeFor[map[string]any]()
	return h
}()

// allocation has the fields of Nomad's record that matter here.
type allocation struct {
	ID, Namespace, JobID, TaskGroup string
	DesiredStatus                   string
	AllocModifyIndex                uint64
	CreateTime                      int64
	Job                             struct {
		Type       string
		TaskGroups []group
	}

	recordBytes    int
	begun          bool      // one of its tasks has been set up
	running        bool      // one of its tasks is
	live           bool      // one of its tasks hasn't ended
	awaitsPoststop bool      // one of its poststop tasks hasn't ended
	ended          time.Time // of its last task
}

type group struct {
	Name  string
	Tasks []task
}

type task struct {
	Name, Driver  string
	Templates     []template
	RestartPolicy struct{ Attempts int }
	Lifecycle     *lifecycle // nil: it is a main task
}

type lifecycle struct {
	Hook    string
	Sidecar bool
}

type template struct{ EmbeddedTmpl, LeftDelim, RightDelim, SourcePath, DestPath string }

func (a *allocation) tasks() []task {
	for _, g := range a.Job.TaskGroups {
		if g.Name == a.TaskGroup {
			return g.Tasks
		}
	}
	return nil
}

func openState(stateDir string) (*clientState, error) {
	path := filepath.Join(stateDir, "state.db")
	if _, err := os.Stat(path); err != nil { // only the client may create it
		return nil, err
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: 5 * time.Second})
	if err != nil {
		return nil, fmt.Errorf("open the Nomad client's state: %w", err)
	}
	return &clientState{db}, nil
}

func (s *clientState) close() { _ = s.db.Close() } // each change was synced

// get decodes a key's value. It leaves into unchanged if the bucket or the key is missing.
func get(b *bbolt.Bucket, key []byte, into any) error {
	if b == nil || b.Get(key) == nil {
		return nil
	}
	return codec.NewDecoderBytes(b.Get(key), handle).Decode(into)
}

// edit changes some fields of a key's value, and keeps those that it doesn't know. Nomad's records have more fields than the
// types here, and each version adds some. Writing one of those types back would erase the others.
func edit(b *bbolt.Bucket, key []byte, change func(fields map[string]any)) error {
	fields := map[string]any{}
	if err := get(b, key, &fields); err != nil {
		return err
	}
	change(fields)
	var value []byte
	if err := codec.NewEncoderBytes(&value, handle).Encode(fields); err != nil {
		return err
	}
	return b.Put(key, value)
}

func (s *clientState) allocations() (allocs []allocation, _ error) {
	err := s.db.View(func(tx *bbolt.Tx) error {
		all := tx.Bucket(allocationsBucket)
		if all == nil {
			return nil
		}
		return all.ForEachBucket(func(id []byte) error {
			// A client that has collected an allocation may still write one of its tasks' states. It never restores such a bucket.
			if all.Bucket(id).Get(allocKey) == nil {
				return nil
			}
			a, err := readAllocation(all.Bucket(id))
			allocs = append(allocs, a)
			return err
		})
	})
	return allocs, err
}

func readAllocation(b *bbolt.Bucket) (allocation, error) {
	var record struct{ Alloc allocation }
	if err := get(b, allocKey, &record); err != nil {
		return allocation{}, err
	}
	a := record.Alloc
	a.recordBytes = len(b.Get(allocKey))
	for _, t := range a.tasks() {
		var state taskState
		if err := get(b.Bucket(taskBucket(t.Name)), taskStateKey, &state); err != nil {
			return allocation{}, err
		}
		a.begun = a.begun || slices.ContainsFunc(state.Events, func(e taskEvent) bool { return e.Type != "Received" })
		a.running = a.running || state.State == "running"
		a.live = a.live || state.State != "dead"
		a.awaitsPoststop = a.awaitsPoststop || t.isPoststop() && state.State != "dead"
		if state.FinishedAt.After(a.ended) {
			a.ended = state.FinishedAt
		}
	}
	return a, nil
}

// fail marks all tasks of the live allocations as failed. The next client then renders none of their templates, kills
// those that still run, and reports the message.
func (s *clientState) fail(allocs []allocation, message string) error {
	now := time.Now()
	addEvent := func(state map[string]any) {
		events, _ := state["Events"].([]any)
		state["Events"] = append(events, map[string]any{"Type": "Killing", "Time": now.UnixNano(), "DisplayMessage": message, "FailsTask": true})
	}
	endRun := func(local map[string]any) { local["RunComplete"] = true }
	return s.db.Update(func(tx *bbolt.Tx) error {
		for _, a := range allocs {
			if !a.live {
				continue
			}
			for _, t := range a.tasks() {
				b, err := tx.Bucket(allocationsBucket).Bucket([]byte(a.ID)).CreateBucketIfNotExists(taskBucket(t.Name))
				if err != nil {
					return err
				}
				if err := errors.Join(edit(b, taskStateKey, addEvent), markDead(b, true), edit(b, localStateKey, endRun)); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func markDead(task *bbolt.Bucket, hasFailed bool) error {
	return edit(task, taskStateKey, func(state map[string]any) {
		state["State"], state["Failed"], state["FinishedAt"] = "dead", hasFailed, time.Now()
	})
}
