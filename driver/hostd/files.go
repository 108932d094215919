package hostd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/settlement/wire"
)

// The files of a data directory.
const (
	lockFile    = "hostd.lock"
	serversFile = "servers.json"
	spoolFile   = "spool.db"
	tasksDir    = "tasks"
	damagedDir  = "damaged" // tasks whose file can't be read
	taskFile    = "task.json"
	turnFile    = "turn.json" // beside it: a turn that may be under way
)

// ErrAlreadyRunning is returned by Run when another hostd holds the data
// directory.
var ErrAlreadyRunning = errors.New("hostd is already running")

// lock takes the data directory for this process. The lock ends with the
// returned file, or the process.
func lock(dataDir string) (*os.File, error) {
	path := filepath.Join(dataDir, lockFile)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open lock: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		defer f.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("lock %q: %w", path, err)
		}
		// The pid in the file is for people; the lock is what counts.
		pid, _ := io.ReadAll(io.LimitReader(f, 32))
		return nil, fmt.Errorf("%w on data_dir %q (pid %s)", ErrAlreadyRunning, dataDir, strings.TrimSpace(string(pid)))
	}
	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	// A full disk keeps the pid from being written, not us from running.
	if err != nil && !errors.Is(err, unix.ENOSPC) {
		return nil, errors.Join(fmt.Errorf("write lock %q: %w", path, err), f.Close())
	}
	return f, nil
}

// record is the task.json of a task: what must be known of it after a crash
// beside the shim's files and the spool.
type record struct {
	Version     int                  `json:"version"`
	Request     hostapi.StartRequest `json:"request"`
	ContainerID string               `json:"container_id"`
	BootID      string               `json:"boot_id"`
	Grant       *session.Grant       `json:"grant,omitempty"`       // the lease is open
	StopReason  string               `json:"stop_reason,omitempty"` // we decided to stop it, and why
	Outcome     *outcome             `json:"outcome,omitempty"`     // where the shim's exit.json doesn't tell it
	Turn        *turn                `json:"turn,omitempty"`        // a freeze or thaw that may be under way; see intend
	Turned      *meter.Meter         `json:"turned,omitempty"`      // the meter at the last freeze or thaw
	SeqBase     uint64               `json:"seq_base,omitempty"`    // see loadMeter
	NomadID     string               `json:"nomad_id,omitempty"`    // see rename
	CardFault   string               `json:"card_fault,omitempty"`  // see noteCardFault
	IdleWarned  bool                 `json:"idle_warned,omitempty"` // the next hostd must withdraw the warning
	IdleStop    string               `json:"idle_stop,omitempty"`   // like StopReason, which overrides it

	// Of a run: it has got a stop signal, and its command had ended by then.
	Signalled  bool `json:"signalled,omitempty"`
	EndedFirst bool `json:"ended_first,omitempty"`

	// Of a task whose lease is of a pool:
	Member  bool   `json:"member,omitempty"`
	GivenUp uint32 `json:"given_up,omitempty"` // the last epoch that it may never run under again
	Ready   bool   `json:"ready,omitempty"`
	// WasReady: it has been ready, and isn't any more unless Ready is set.
	WasReady bool `json:"was_ready,omitempty"`
	// Promoted: its on_promote command has succeeded since it last got a slot.
	Promoted bool               `json:"promoted,omitempty"`
	Memo     standby.Memo       `json:"memo,omitzero"`      // the last that it was shown
	LogFrom  container.LogMarks `json:"log_from,omitempty"` // where its own log begins

	Collected  bool  `json:"collected,omitempty"`   // only release 0.7 sets it; see collectedFile
	Stopping   bool  `json:"stopping,omitempty"`    // Nomad has asked for its stop
	DrainUntil int64 `json:"drain_until,omitempty"` // ns of CLOCK_BOOTTIME; 0: it doesn't drain
}

const recordVersion = 1

// outcome is the end of a task that its shim didn't tell.
type outcome struct {
	Exit hostapi.Exit `json:"exit"`
	At   time.Time    `json:"at"`
}

// checkVersion refuses a task that a newer hostd wrote.
func checkVersion(path string) error {
	r, err := statefile.Read[struct {
		Version int `json:"version"`
	}](path)
	if err == nil && r.Version > recordVersion {
		return fmt.Errorf("%q has version %d, this hostd reads version %d: install the newer hostd again, its tasks run on until then", path, r.Version, recordVersion)
	}
	return nil // what else is wrong with it, readRecord says
}

// Within a string, as of the job, the quotes would be escaped.
var grantedLease = regexp.MustCompile(`"grant":\{"lease":([0-9]+)[,}]`)

// leaseIn finds the lease in a damaged task's file; 0: it doesn't say.
func leaseIn(path string) wire.LeaseID {
	b, err := os.ReadFile(path)
	m := grantedLease.FindSubmatch(b)
	if err != nil || m == nil {
		return 0
	}
	lease, _ := strconv.ParseUint(string(m[1]), 10, 64) // beyond any lease: none has that number
	return wire.LeaseID(lease)
}

func readRecord(dir string) (*record, error) {
	r, err := statefile.Read[record](filepath.Join(dir, taskFile))
	if err != nil {
		return nil, err
	}
	if r.Version != recordVersion {
		return nil, fmt.Errorf("%s has version %d, this program reads version %d", taskFile, r.Version, recordVersion)
	}
	if r.Request.ID == "" {
		return nil, fmt.Errorf("%s names no task", taskFile)
	}
	// After a power failure there may be anything in it: no task stands still then.
	if next, err := statefile.Read[turn](filepath.Join(dir, turnFile)); err == nil {
		r.Turn = next
		if next.After != nil {
			r.Turned, r.GivenUp = next.After, max(r.GivenUp, next.GivenUp)
		}
	}
	return r, nil
}
