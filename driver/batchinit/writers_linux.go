package batchinit

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/dirstream"
)

// A file that is open for writing is either half written, or a log that stays open. Only time tells them apart.
// These are how long a copy waits for such a file, before it takes the file for a log.
const (
	textWait      = 10 * time.Second // text in /out, as from `train >/out/log`
	newFileWait   = 2 * time.Minute
	overwriteWait = 10 * time.Minute
)

const (
	// A program's files belong together if it writes them without a pause of settleTime. A copy waits for
	// such a pause, but only for settleWaitMax.
	settleTime    = 250 * time.Millisecond
	settleWaitMax = 2 * time.Second
	lookEvery     = 50 * time.Millisecond

	historyFile     = ".joule-copies"
	historyFilesMax = 10_000
)

// history is what one copy tells the next. Files are named by their paths in the task.
type history struct {
	Files       map[string]copiedFile // in the last copy, or at the command's start
	OpenSince   map[string]time.Time
	Overwritten map[string]bool // while an earlier copy was sent
	OutDue      time.Time
	// WasOverwritten says that the last snapshots failed for that reason, so the next ones hold no file open.
	WasOverwritten bool
}

type copiedFile struct {
	Size int64
	Ends string `json:",omitempty"` // of a file that was open: see endsOf
}

func (f Files) readHistory() *history {
	h := &history{OpenSince: map[string]time.Time{}, Overwritten: map[string]bool{}}
	f.readJSON(historyFile, h) // without it, every file is new
	return h
}

// describeFiles returns the files for a history.
func (f Files) describeFiles(withOut bool) map[string]copiedFile {
	files := map[string]copiedFile{}
	add := func(dir string) {
		_, _ = dirstream.Survey(f.Root+dir, func(name string, info fs.FileInfo) { // a file that is missed counts as new
			if info.Mode().IsRegular() && len(files) < historyFilesMax {
				files[path.Join(dir, name)] = copiedFile{Size: info.Size()}
			}
		})
	}
	add(CheckpointDir)
	if withOut {
		add(OutDir)
	}
	for _, name := range f.openForWriting(withOut) {
		size := files[name].Size
		files[name] = copiedFile{size, endsOf(f.Root+name, size)}
	}
	return files
}

// pauseWhenSettled pauses the command at a moment when its files have settled and none is half written. If patience
// ends first, it names such a file, and the command isn't paused. The caller must resume the pause.
func (f Files) pauseWhenSettled(h *history, withOut bool, patience time.Duration) (_ *pause, writing string) {
	began := time.Now()
	isReady := func() bool {
		writing = f.halfWritten(h, withOut)
		return writing == "" && (time.Since(began) >= min(settleWaitMax, patience) || f.hasSettled(withOut))
	}
	looks := time.NewTicker(lookEvery)
	defer looks.Stop()
	for ; ; <-looks.C {
		if isReady() {
			p := f.pause()
			if isReady() {
				return p, ""
			}
			p.resume()
		}
		if writing != "" && time.Since(began) >= patience {
			return &pause{}, writing
		}
	}
}

func (f Files) hasSettled(withOut bool) bool {
	now, err := f.summarizeBoth(withOut)
	return err == nil && time.Since(now.checkpoint.changed) > settleTime && time.Since(now.out.changed) > settleTime
}

// halfWritten returns a file that the command is writing, or "".
func (f Files) halfWritten(h *history, withOut bool) (found string) {
	open := f.openForWriting(withOut)
	maps.DeleteFunc(h.OpenSince, func(name string, _ time.Time) bool { return !slices.Contains(open, name) })
	for _, name := range open {
		if h.OpenSince[name].IsZero() {
			h.OpenSince[name] = time.Now()
		}
		if time.Since(h.OpenSince[name]) < f.waitFor(h, name) {
			found = name
		}
	}
	return found
}

// waitFor returns how long a copy waits for an open file.
func (f Files) waitFor(h *history, name string) time.Duration {
	last, wasCopied := h.Files[name]
	switch {
	case last.Ends != "" && last.Ends == endsOf(f.Root+name, last.Size): // the same log, which has only grown
		return 0
	case strings.HasPrefix(name, OutDir+"/") && isText(f.Root+name):
		return textWait
	case wasCopied:
		return overwriteWait
	}
	return newFileWait
}

// openForWriting returns the files that a process may be writing. It leaves out those that are open for
// appending, and databases, which recover from an interruption.
func (f Files) openForWriting(withOut bool) (names []string) {
	for name, flags := range f.openFiles() {
		isCopied := isInCheckpoint(name) || withOut && strings.HasPrefix(name, OutDir+"/")
		if !isCopied || !overwrites(flags) {
			continue
		}
		if info, err := os.Stat(f.Root + name); err == nil && info.Mode().IsRegular() && !isDatabase(f.Root+name) {
			names = append(names, name)
		}
	}
	return names
}

// openFiles yields the path in the task and the flags of each file that the command has open.
func (f Files) openFiles() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for _, p := range descendants(f.Init) {
			descriptors, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.pid)) // it may have ended
			for _, d := range descriptors {
				target, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", p.pid, d.Name()))
				name := strings.TrimPrefix(target, f.Root)
				if path.IsAbs(name) && !yield(name, openFlags(p.pid, d.Name())) {
					return
				}
			}
		}
	}
}

// overwrites includes files that are open for reading too, as Python's zipfile and HDF5 open those that they create.
func overwrites(flags int) bool {
	return flags&unix.O_ACCMODE != unix.O_RDONLY && flags&unix.O_APPEND == 0
}

// isDatabase recognizes the files of SQLite and LMDB.
func isDatabase(file string) bool {
	const sqliteHeader = "SQLite format 3\x00"
	for _, suffix := range []string{"-wal", "-shm", "-journal", ".mdb"} {
		if strings.HasSuffix(file, suffix) {
			return true
		}
	}
	return string(readSample(file, 0, int64(len(sqliteHeader)))) == sqliteHeader
}

// openFlags returns a descriptor's flags, or 0 if it has been closed.
func openFlags(pid int, descriptor string) (flags int) {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%s", pid, descriptor))
	_, rest, _ := strings.Cut(string(info), "flags:")
	_, _ = fmt.Sscanf(rest, "%o", &flags)
	return flags
}

const sampleBytes = 4 << 10

// readSample returns up to length bytes from an offset of a file; fewer if they can't be read.
func readSample(file string, offset, length int64) []byte {
	f, err := os.Open(file)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	sample, _ := io.ReadAll(io.NewSectionReader(f, offset, length))
	return sample
}

// endsOf hashes the beginning and the end of a file's first size bytes.
func endsOf(file string, size int64) string {
	length := min(size, sampleBytes)
	ends := append(readSample(file, 0, length), readSample(file, size-length, length)...)
	return fmt.Sprintf("%x", sha256.Sum256(ends))
}

func isText(file string) bool { return !bytes.Contains(readSample(file, 0, sampleBytes), []byte{0}) }
