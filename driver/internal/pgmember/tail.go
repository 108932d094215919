package pgmember

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/pgrules"
)

// PostgreSQL archives only whole segments, and streams all of a segment to each standby even if it ends it early. So
// the primary saves the tail, the WAL in the unfinished segment, by itself. The tail is a chain of pieces in gzip, each
// named by its segment and offset. pgBackRest encrypts them, and expires them with their segment.
const (
	tailPoll   = 500 * time.Millisecond
	tailLimit  = 10 * time.Second // for saving one piece
	pieceBytes = 32 << 10         // a piece is replaced by a longer one until it has this size
	tailSuffix = ".tail"
)

func pieceName(segment string, offset int64) string {
	return fmt.Sprintf("%s.%08X%s", segment, offset, tailSuffix)
}

// tail is what the bucket has of the unfinished segment.
type tail struct {
	segment    string
	start, end int64     // offsets of the last piece
	polledAt   time.Time // when the WAL's end was last read
	savedAt    time.Time // the bucket has what was written to this segment until then
}

// keepTail saves the primary's tail until ctx ends.
func (s *supervisor) keepTail(ctx context.Context) {
	db := localSession(runDir)
	defer db.close()
	t := tail{polledAt: time.Now(), savedAt: time.Now()}
	repeat(ctx, func() error {
		if !machine.Sleep(ctx, tailPoll) || bucket() == "" || !exists(primaryFile) {
			t.polledAt, t.savedAt = time.Now(), time.Now()
			return nil
		}
		err := t.saveIfDue(ctx, db)
		s.tailSavedAt.Store(new(t.savedAt))
		return err
	})
}

func (t *tail) saveIfDue(ctx context.Context, db *session) error {
	now := time.Now()
	rows, err := db.rows(ctx, "select * from pg_walfile_name_offset(pg_current_wal_flush_lsn())")
	if err != nil {
		return err
	}
	segment, end := rows[0][0], number(rows[0][1])
	if segment != t.segment {
		*t = tail{segment: segment, savedAt: t.polledAt}
	}
	t.polledAt = now
	if end <= t.end {
		t.savedAt = now
		return nil
	}
	if now.Sub(t.savedAt) < archiveTimeout-tailPoll {
		return nil
	}
	if err := pushPiece(ctx, segment, t.start, end); err != nil {
		err = errors.Join(fmt.Errorf("the newest WAL isn't reaching the bucket: %w", err), t.endSegment(ctx, db))
		machine.Sleep(ctx, archiveTimeout)
		return err
	}
	t.end, t.savedAt = end, now
	if t.end-t.start >= pieceBytes {
		t.start = t.end
	}
	return nil
}

// endSegment leaves the tail to the archive_command, unless a segment waits already. A waiting segment tells the
// status, and any later primary, since when the bucket lacks commits.
func (t *tail) endSegment(ctx context.Context, db *session) error {
	waiting, _, err := waitingSegments()
	if err != nil || len(waiting) > 0 {
		return err
	}
	if err := db.exec(ctx, "select pg_switch_wal()"); err != nil {
		return err
	}
	due := t.savedAt.Add(archiveTimeout)
	_ = os.Chtimes(filepath.Join(walStatusDir, t.segment+".ready"), due, due) // it may be archived already
	return nil
}

func pushPiece(ctx context.Context, segment string, start, end int64) error {
	ctx, cancel := context.WithTimeout(ctx, tailLimit)
	defer cancel()
	if err := createStanza(ctx); err != nil {
		return err
	}
	wal, err := os.Open(filepath.Join(walDir, segment))
	if err != nil {
		return err
	}
	defer func() { _ = wal.Close() }() // it was only read
	var piece bytes.Buffer
	compressed := gzip.NewWriter(&piece)
	_, err = io.Copy(compressed, io.NewSectionReader(wal, start, end-start))
	if err := errors.Join(err, compressed.Close()); err != nil {
		return err
	}
	path := filepath.Join(runDir, pieceName(segment, start))
	defer func() { _ = remove(path) }() // it ends with the task at the latest
	if err := os.WriteFile(path, piece.Bytes(), 0o600); err != nil {
		return err
	}
	return execute(backrest(ctx, bucket(), "archive-push", path))
}

// getTail writes a segment from its pieces to path, for the data in dir. PostgreSQL takes the zeros after them for the
// end of the WAL.
func getTail(ctx context.Context, repository, dir, segment, path string) error {
	const sizeAt = 32 // where a segment's header has the segment's size
	var wal bytes.Buffer
	for {
		err := execute(backrestIn(ctx, repository, dir, "archive-get", pieceName(segment, int64(wal.Len())), path))
		if exitCode(err) == exitMissing {
			break
		}
		if err != nil {
			return err
		}
		if err := appendPiece(&wal, path); err != nil {
			return fmt.Errorf("the tail of %s: %w", segment, err)
		}
	}
	if wal.Len() < sizeAt+4 {
		return errNotArchived
	}
	if err := os.WriteFile(path, wal.Bytes(), 0o600); err != nil {
		return err
	}
	return os.Truncate(path, int64(binary.NativeEndian.Uint32(wal.Bytes()[sizeAt:])))
}

func appendPiece(wal *bytes.Buffer, path string) error {
	compressed, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	piece, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return err
	}
	added, err := wal.ReadFrom(piece)
	if err == nil && added == 0 {
		return errors.New("a piece is empty")
	}
	return err
}

// listTail returns a text that changes whenever the tail after a repository's last segment grows.
func listTail(ctx context.Context, repository string, found contents) (string, error) {
	if found.lastSegment == "" {
		return "", nil
	}
	start := segmentStart(found.lastSegment) + pgrules.SegmentBytes
	next := fmt.Sprintf("%s%08X%08X", found.lastSegment[:8], start>>32, start%(1<<32)/pgrules.SegmentBytes)
	dir := "archive/db/" + found.archiveID + "/" + next[:16]
	return output(backrest(ctx, repository, "repo-ls", "--output=json", "--filter=^"+next, dir))
}
