package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/sleep"
)

// Nomad keeps a task's output in numbered files and deletes the oldest. Its log stream skips
// deleted files without a word, so a run reads the files themselves, by number and offset.
const (
	logDir     = "alloc/logs"
	logFileMiB = 10
	chunkBytes = 4 << 20
	// chunkTimeout allows for a line of 128 kbit/s.
	chunkTimeout = 5 * time.Minute
	// logsSettle is how long after a task's end its files count as whole. Nomad flushes them
	// every 100 ms.
	logsSettle = 500 * time.Millisecond
	// logsOutageMax is how long an ended task's files may stay out of reach.
	logsOutageMax = time.Minute
)

// logCursor is how far one stream has been read.
type logCursor struct {
	stream string // "stdout" or "stderr"
	to     *spool
	file   int
	offset int64
	gap    error
}

// copyLogs copies both streams until the task has ended, and returns an error if any byte is missing.
func (a *attempt) copyLogs(ctx context.Context) error {
	out, errs := &logCursor{stream: "stdout", to: a.stdout}, &logCursor{stream: "stderr", to: a.stderr}
	defer func() { a.wroteStdout = out.file > 0 || out.offset > 0 }()
	for active := time.Now(); ctx.Err() == nil; {
		ended, quiet := a.running.Err() != nil, time.Since(active)
		moved, err := a.copyChunks(ctx, out, errs)
		switch {
		case forbidden(err):
			a.abort(failure(exitcode.Incomplete, "stopped: the token may not read the command's output (it needs read-fs): %w", err))
			return err
		case moved:
			active = time.Now()
			continue
		case !ended:
			sleep.For(a.running, pollEvery)
			active = time.Now()
			continue
		case err == nil && quiet >= logsSettle:
			return errors.Join(out.gap, errs.gap)
		case err != nil && (quiet > logsOutageMax || quiet > 4*logsSettle && httpStatus(err) == http.StatusNotFound):
			return fmt.Errorf("output may be missing: the host no longer serves it: %w", err)
		}
		sleep.For(ctx, logsSettle/2)
	}
	return errors.New("output may be missing: the task's end wasn't seen")
}

// copyChunks copies at most one chunk for each cursor, and reports whether it copied any.
func (a *attempt) copyChunks(ctx context.Context, cursors ...*logCursor) (moved bool, err error) {
	files, err := a.list(ctx, logDir)
	if err != nil {
		return false, err
	}
	for _, c := range cursors {
		size, seekErr := c.seek(files)
		if err = errors.Join(err, seekErr); size == 0 || c.to.broken.Load() {
			continue
		}
		chunk, readErr := a.readAt(ctx, logDir+"/"+c.prefix()+strconv.Itoa(c.file), c.offset, size)
		if err = errors.Join(err, readErr); readErr == nil {
			c.to.add(chunk)
			c.offset += size
			moved = true
		}
	}
	return moved, err
}

func (c *logCursor) prefix() string { return taskName + "." + c.stream + "." }

// seek moves to the next unread byte among the listed files, and returns how much to read there.
// A file is whole once a later one exists.
func (c *logCursor) seek(files []api.AllocFileInfo) (size int64, err error) {
	sizes := map[int]int64{}
	for _, f := range files {
		suffix, ok := strings.CutPrefix(f.Name, c.prefix())
		if n, err := strconv.Atoi(suffix); ok && err == nil && n >= c.file {
			sizes[n] = f.Size
		}
	}
	if len(sizes) == 0 {
		return 0, fmt.Errorf("the host has no log of %s", c.stream)
	}
	next := c.file
	for _, n := range slices.Sorted(maps.Keys(sizes)) {
		if n != next {
			c.gap = fmt.Errorf("part of %s is missing: the command wrote faster than it could be fetched; raise --log-buffer, or write to /out with --out", c.stream)
		}
		next = n + 1
		if n != c.file {
			c.file, c.offset = n, 0
		}
		if sizes[n] > c.offset {
			return min(sizes[n]-c.offset, chunkBytes), nil
		}
	}
	return 0, nil
}

// list and readAt go through NOMAD_ADDR. The API's own calls would first dial the host, which
// takes a second each time where that is behind a router.
func (a *attempt) list(ctx context.Context, dir string) (files []api.AllocFileInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	q := a.queryOptions(ctx)
	q.Params = map[string]string{"path": dir}
	_, err = a.nomad.Raw().Query("/v1/client/fs/ls/"+a.alloc, &files, q)
	return files, err
}

// readAt returns exactly size bytes or an error. When a transfer fails half-way, Nomad appends
// the error's text to the body, so no part of a body of another length can be used.
func (a *attempt) readAt(ctx context.Context, path string, offset, size int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, max(callTimeout, chunkTimeout*time.Duration(size)/chunkBytes))
	defer cancel()
	q := a.queryOptions(ctx)
	q.Params = map[string]string{"path": path, "offset": fmt.Sprint(offset), "limit": fmt.Sprint(size)}
	body, err := a.nomad.Raw().Response("/v1/client/fs/readat/"+a.alloc, q)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	chunk, err := io.ReadAll(io.LimitReader(body, size+1))
	if err == nil && int64(len(chunk)) != size {
		err = fmt.Errorf("%s: got %d bytes of %d", path, len(chunk), size)
	}
	return chunk, err
}
