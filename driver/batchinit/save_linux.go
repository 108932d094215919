package batchinit

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/dirstream"
)

const (
	// savePatience is how long a request waits for a file to be closed.
	savePatience = 15 * time.Second
	// finishedOutBytesMax bounds the /out that a successful command's last copy has, since its results were sent already.
	finishedOutBytesMax = 256 << 20
	// outRest is how many times its last transfer's duration /out rests, while the checkpoint doesn't change.
	outRest = 10
)

var errUnpaused = errors.New("a process that can't be paused has changed the files meanwhile")

// Files is the side of Save inside a task.
type Files struct {
	Root    string // above CheckpointDir and OutDir; "" in a task
	TaskDir string // for its own files
	Init    int    // the process whose descendants write the files; 0: unknown
}

// taskFiles returns those of the task that this process is in.
func taskFiles() Files {
	f := Files{TaskDir: os.Getenv("NOMAD_TASK_DIR")}
	first, _ := os.ReadFile("/proc/1/cmdline") // outside a container, no process may be paused
	if strings.HasPrefix(string(first), Program+"\x00") {
		f.Init = 1
	}
	return f
}

// summary is what one walk finds in a directory.
type summary struct {
	fingerprint string
	changed     time.Time // its newest change that isn't in the future
	bytes       int64
	isEmpty     bool
}

func (f Files) summarize(dir string) (s summary, err error) {
	s.isEmpty = true
	s.fingerprint, err = dirstream.Survey(f.Root+dir, func(_ string, info fs.FileInfo) {
		s.isEmpty = false
		s.bytes += info.Size()
		if at := info.ModTime(); at.After(s.changed) && time.Until(at) < time.Second {
			s.changed = at
		}
	})
	return s, err
}

// summaries are those of both directories. out is zero in a task without /out.
type summaries struct{ checkpoint, out summary }

func (f Files) summarizeBoth(withOut bool) (s summaries, err error) {
	s.checkpoint, err = f.summarize(CheckpointDir)
	if err == nil && withOut {
		s.out, err = f.summarize(OutDir)
	}
	return s, err
}

// plan decides which archives bring a receiver up to date.
func plan(request SaveRequest, now summaries) (answer SaveAnswer) {
	have := request.Have
	answer.Copy = Copy{Checkpoint: now.checkpoint.fingerprint, Out: now.out.fingerprint}
	checkpointChanged, outChanged := answer.Copy.Checkpoint != have.Checkpoint, answer.Copy.Out != have.Out
	// Without a checkpoint the command starts from the beginning, and so must its output.
	needsOut := request.WithOut && !now.checkpoint.isEmpty
	if needsOut && request.FinishedRun != "" { // the archive needs a new comment
		checkpointChanged = true
	}
	if !checkpointChanged && !outChanged {
		return SaveAnswer{Copy: have}
	}
	if request.ResultsFetched && now.out.bytes > finishedOutBytesMax {
		needsOut = false
	}
	if needsOut {
		answer.Copy.Slot = have.Slot
		answer.HasOut = outChanged || have.Slot == ""
	}
	if answer.HasOut && (checkpointChanged || have.Slot == "") {
		answer.Copy.Slot = SlotA
		if have.Slot == SlotA {
			answer.Copy.Slot = SlotB
		}
	}
	answer.HasCheckpoint = checkpointChanged || answer.Copy.Slot != have.Slot
	return answer
}

// Save writes a SaveAnswer and its archives, for a SaveRequest in JSON.
func (f Files) Save(argument string, w io.Writer) (err error) {
	var request SaveRequest
	if err := json.Unmarshal([]byte(argument), &request); err != nil {
		return err
	}
	h := f.readHistory()
	defer func() { err = errors.Join(err, f.writeJSON(historyFile, h)) }()
	c, err := f.capture(request, h)
	defer c.close()
	if err != nil {
		return err
	}
	return c.send(w, request, h)
}

// send writes the answer and its archives.
func (c *captured) send(w io.Writer, request SaveRequest, h *history) error {
	if err := json.NewEncoder(w).Encode(c.answer); err != nil {
		return err
	}
	if c.out != nil {
		began := time.Now()
		if err := h.send(w, c.out, OutDir, ""); err != nil {
			return err
		}
		h.OutDue = time.Now().Add(outRest * time.Since(began))
	}
	if c.checkpoint != nil {
		comment := c.answer.Copy.Slot
		if request.FinishedRun != "" {
			comment += " " + request.FinishedRun
		}
		if err := h.send(w, c.checkpoint, CheckpointDir, comment); err != nil {
			return err
		}
	}
	if c.files != nil {
		h.Files = c.files
	}
	return nil
}

// send writes one archive. It remembers a file that the command overwrites, so that the next snapshot copies it.
func (h *history) send(w io.Writer, s *dirstream.Snapshot, dir, comment string) error {
	frames := frameWriter{w}
	err := s.Pack(frames, comment)
	if overwritten, is := errors.AsType[dirstream.OverwrittenError](err); is {
		h.Overwritten[path.Join(dir, overwritten.Name)] = true
	}
	if err != nil {
		return err
	}
	return frames.end()
}

// captured is a copy that is ready to be sent.
type captured struct {
	answer          SaveAnswer
	checkpoint, out *dirstream.Snapshot // nil: it isn't sent
	files           map[string]copiedFile
}

func (c *captured) close() {
	for _, s := range []*dirstream.Snapshot{c.checkpoint, c.out} {
		if s != nil {
			s.Close()
		}
	}
}

// capture takes the snapshots that a receiver lacks, at a moment when no file is half written.
func (f Files) capture(request SaveRequest, h *history) (*captured, error) {
	c := &captured{answer: SaveAnswer{Copy: request.Have}}
	var end ending
	hasEnded := f.readJSON(endingFile, &end)
	c.answer.Skipped = end.Torn
	c.answer.Postponed = end.Succeeded && request.ResultsNext
	if c.answer.Skipped != "" || c.answer.Postponed {
		return c, nil
	}
	if !hasEnded {
		if !f.isDue(request, h) {
			return c, nil
		}
		pause, writing := f.pauseWhenSettled(h, request.WithOut, savePatience)
		defer pause.resume()
		if writing != "" {
			c.answer.Skipped = writing + " is still open for writing"
		}
		if writing != "" || f.Init != 0 && pause.foundNone { // the command hasn't begun, or has just died
			return c, nil
		}
	}
	return c, f.takeSnapshots(c, request, h)
}

// isDue reports whether a running command's files need a copy.
func (f Files) isDue(request SaveRequest, h *history) bool {
	now, err := f.summarizeBoth(request.WithOut)
	if err != nil { // the command is deleting files
		return true
	}
	answer := plan(request, now)
	return answer.HasCheckpoint || answer.HasOut && time.Now().After(h.OutDue)
}

func (f Files) takeSnapshots(c *captured, request SaveRequest, h *history) error {
	before, err := f.summarizeBoth(request.WithOut)
	if err != nil {
		return err
	}
	take := func(dir string) (*dirstream.Snapshot, error) {
		return dirstream.Capture(f.Root+dir, f.TaskDir, func(name string) bool { return h.Overwritten[path.Join(dir, name)] })
	}
	c.answer = plan(request, before)
	if c.answer.HasCheckpoint {
		c.checkpoint, err = take(CheckpointDir)
	}
	if err == nil && c.answer.HasOut {
		c.out, err = take(OutDir)
	}
	if err != nil {
		return err
	}
	c.files = f.describeFiles(request.WithOut)
	after, err := f.summarizeBoth(request.WithOut)
	if err == nil && after != before {
		return errUnpaused
	}
	return err
}

// readJSON reports whether one of the init's own files exists and can be read.
func (f Files) readJSON(name string, into any) bool {
	text, err := os.ReadFile(filepath.Join(f.TaskDir, name))
	return err == nil && json.Unmarshal(text, into) == nil
}

func (f Files) writeJSON(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	file := filepath.Join(f.TaskDir, name)
	if err := os.WriteFile(file+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}
