package check

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// The files of a record.
const (
	RunFile  = "run.json"
	BeatsDir = "beats" // a file a task: see Task
	BooksDir = "books" // see Books

	DatabaseFile = "database.json" // missing if the run had no database
)

// Record is what is known of a run. Moments are on CLOCK_MONOTONIC: all ran on one machine.
type Record struct {
	Run
	Tasks []Task
	Books Books

	Database *Database // nil: the run had none
}

// Run lists a run's pools, faults and times.
type Run struct {
	Pools  []Pool        `json:"pools"`
	Faults []Fault       `json:"faults"`
	From   time.Duration `json:"from_ns"` // when all slots were held
	Until  time.Duration `json:"until_ns"`
	// Ahead is how far the wall clock is ahead of the monotonic one.
	Ahead time.Duration `json:"ahead_ns"`
}

// Pool is a task group whose tasks take over from each other.
type Pool struct {
	Name   string `json:"name"` // of its job
	Active int    `json:"active"`
	Strict bool   `json:"strict"`
}

// Fault is something that was broken for a while.
type Fault struct {
	What   string        `json:"what"`
	Host   string        `json:"host,omitempty"`   // the host that may be blamed for it, if any
	Server string        `json:"server,omitempty"` // the server that was unavailable, if any
	From   time.Duration `json:"from_ns"`
	Until  time.Duration `json:"until_ns"`
}

// Read reads the record in dir.
func Read(dir string) (*Record, error) {
	r := &Record{}
	if err := readJSON(filepath.Join(dir, RunFile), &r.Run); err != nil {
		return nil, err
	}
	if err := readJSON(filepath.Join(dir, DatabaseFile), &r.Database); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	files, err := filepath.Glob(filepath.Join(dir, BeatsDir, "*.beats"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no task has left its beats in %s", filepath.Join(dir, BeatsDir))
	}
	for _, f := range files {
		t, readErr := readTask(f)
		err = errors.Join(err, readErr)
		r.Tasks = append(r.Tasks, t)
	}
	if err != nil {
		return nil, err
	}
	return r, r.Books.read(filepath.Join(dir, BooksDir), r.Ahead)
}

func readJSON(path string, v any) error {
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}
