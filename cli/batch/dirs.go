package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/filetree"
)

// dir is a local directory that is copied to the task, from it, or both.
type dir struct {
	name          string // of its flag, and of the directory in the task's root
	local         string
	sent, fetched bool
}

func (d dir) remote() string { return "/" + d.name }

func (d dir) wrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("--%s %q: %w", d.name, d.local, err)
}

func (s *Spec) checkpointDir() dir {
	return dir{name: "checkpoint", local: s.Checkpoint, sent: true, fetched: true}
}

// dirs lists the directories that this machine copies. The host copies those in buckets.
func (s *Spec) dirs() []dir {
	return slices.DeleteFunc(s.allDirs(), func(d dir) bool { return !isLocal(d.local) })
}

func (s *Spec) allDirs() []dir {
	all := []dir{{name: "in", local: s.In, sent: true}, s.checkpointDir(), {name: "out", local: s.Out, fetched: true}}
	return slices.DeleteFunc(all, func(d dir) bool { return d.local == "" || d.name == "in" && s.hasInputSnapshot() })
}

// prepareDirs checks the local directories before anything is paid for, then creates those
// that will receive files.
func (s *Spec) prepareDirs() error {
	if isLocal(s.Checkpoint) && localdirs.CheckComplete(s.Checkpoint) != nil {
		endTurn := localdirs.Share(s.Checkpoint).TakeTurnSoon() // another run may be saving just now
		defer endTurn()
		if err := localdirs.CheckComplete(s.Checkpoint); err != nil {
			return s.checkpointDir().wrapError(err)
		}
	}
	for _, d := range s.dirs() {
		_, err := os.Stat(d.local + "/")
		if err == nil && d.sent {
			_, err = s.omittedOf(d)
		}
		if err != nil && (!d.fetched || !errors.Is(err, fs.ErrNotExist)) {
			return d.wrapError(err)
		}
	}
	for _, d := range s.dirs() {
		if d.fetched {
			if err := makeWritable(d.local); err != nil {
				return d.wrapError(err)
			}
		}
	}
	if isLocal(s.Checkpoint) {
		localdirs.Share(s.Checkpoint).MakeStateDir() // a fetch for a run of 0.6 then keeps its /out apart from this run's
	}
	return nil
}

func makeWritable(path string) error {
	if err := os.MkdirAll(path, 0o777); err != nil {
		return err
	}
	trial, err := os.MkdirTemp(path, ".joule-")
	if err != nil {
		return errors.Unwrap(err) // without the trial's name
	}
	return os.Remove(trial)
}

// isLocalError reports whether a transfer failed at this machine's files, where repeating won't help.
func isLocalError(err error) bool {
	_, path := errors.AsType[*fs.PathError](err)
	_, rename := errors.AsType[*os.LinkError](err)
	return path || rename || errors.Is(err, dirstream.ErrTooLarge)
}

// omittedOf returns the entries of a directory that aren't sent.
func (s *Spec) omittedOf(d dir) ([]string, error) {
	if d.name != "in" {
		return findOmitted(d.local, IsSavedOut)
	}
	return findOmitted(d.local, func(name string) bool { return slices.Contains(s.InOmit, name) || s.InSkip != nil && s.InSkip(name) })
}

// findOmitted lists a directory's omitted entries. It fails if the others don't fit an archive.
func findOmitted(dir string, isOmitted func(name string) bool) (omitted []string, _ error) {
	skip := func(name string) bool {
		if !isOmitted(name) {
			return false
		}
		omitted = append(omitted, name)
		return true
	}
	var entries, bytes int64
	err := filetree.Walk(dir, skip, func(e filetree.Entry) error {
		entries++
		bytes += e.Info.Size()
		if entries > dirstream.MaxEntries || bytes > dirstream.MaxBytes {
			return dirstream.ErrTooLarge
		}
		return nil
	})
	return omitted, err
}

func (a *attempt) send(ctx context.Context, d dir) error {
	return a.pack(d, func(archive io.Reader) error {
		return a.request(ctx, a.withProgress("sending --"+d.name, archive), io.Discard, batchinit.Put, d.remote())
	})
}

// pack passes a directory's archive to consume. It notes the versions of a checkpoint's files, since the user may be changing them.
func (a *attempt) pack(d dir, consume func(archive io.Reader) error) error {
	omit, err := a.spec.omittedOf(d)
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	packed := make(chan localdirs.Inventory, 1)
	go func() {
		var entries localdirs.Inventory
		w.CloseWithError(dirstream.PackVisiting(w, d.local, omit, entries.Add))
		packed <- entries
	}()
	err = consume(r)
	_ = r.Close()
	if err == nil && d.fetched {
		a.local.Sent = <-packed
	}
	return err
}

func (a *attempt) withProgress(what string, r io.Reader) io.Reader {
	return io.TeeReader(r, filetree.NewProgress(a.name+": "+what, func(line string) { a.printStatus("%s", line) }))
}

// unpackOut also returns the local files that it has kept, because they are newer than the run's.
func (a *attempt) unpackOut(archive io.Reader) (got dirstream.Unpacked, kept []string, err error) {
	keepNewer := func(stage string, names []string) ([]string, error) {
		kept = a.local.NewerResults(stage)
		leadsToOwn := localdirs.LeadsToOwn(a.spec.Checkpoint, a.spec.Out)
		own := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !leadsToOwn(name) })
		return slices.Concat(kept, own), nil
	}
	got, err = dirstream.UnpackFromTask(a.withProgress("fetching --out", archive), a.spec.Out, bucket.Out, keepNewer)
	return got, kept, err
}

// fetchOut copies the task's results here, and returns the names that it refused to make. It removes the files
// that only an earlier attempt had.
func (a *attempt) fetchOut(ctx context.Context) (refused []string, err error) {
	var got dirstream.Unpacked
	var kept []string
	err = a.read(ctx, batchinit.Get, batchinit.OutDir, func(archive io.Reader) (err error) {
		got, kept, err = a.unpackOut(archive)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(kept) > 0 {
		a.printStatus("%s: --out: kept the local files that are newer than the run's (%d, such as %.200q)", a.name, len(kept), kept[0])
	}
	if err := a.noteResults(got.Names, kept); err != nil {
		a.printStatus("%s: %v", a.name, err)
	}
	defer a.local.Store()
	return got.Refused, a.local.Out.Replace(a.spec.Out, got.Names)
}

func (a *attempt) noteResults(fetched, kept []string) error {
	if !isLocal(a.spec.Checkpoint) {
		return localdirs.NoteResults("", a.spec.Out, fetched)
	}
	a.local.NoteOut(fetched, kept)
	return a.inTurn(func(checkpoint string) error {
		return errors.Join(localdirs.NoteResults(checkpoint, a.spec.Out, fetched), a.local.UpdateSavedRun(checkpoint))
	})
}
