package pgmember

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// The host and the job provide these.
const (
	program       = "/run/joule/postgres"
	slotFile      = "/run/joule/slot"
	memoFile      = "/run/joule/memo"
	diskLimitFile = "/run/joule/disk_limit"
	secretsDir    = "/secrets" // a file for each item of the job's Nomad variable
	jobRulesFile  = "/local/pg_hba.conf"
	logsDir       = "/alloc/logs"
)

// These outlive the task. Release 0.4 has the same layout.
const (
	homeDir       = "/alloc/data/postgres"
	copyFile      = homeDir + "/copy"     // the name of this copy
	restoredFile  = homeDir + "/restored" // the three times of dbstatus.Member's restore
	rehearsedFile = homeDir + "/rehearse" // when the last rehearsal succeeded
	newDir        = homeDir + "/new"      // data that isn't whole yet
	oldDir        = homeDir + "/old"      // data that is being deleted
	rehearsalDir  = homeDir + "/rehearsal"
	dataDir       = homeDir + "/data"
	standbySignal = dataDir + "/standby.signal" // PostgreSQL removes it during a promotion
	walDir        = dataDir + "/pg_wal"
	walStatusDir  = walDir + "/archive_status"

	lineageName = "lineage"     // in the data's directory
	gapName     = "joule_gap"   // likewise: the time from which WAL is missing in the bucket, until the next backup
	stemsName   = "joule_stems" // likewise: text search stems English words by default
	gapFile     = dataDir + "/" + gapName
)

// These last as long as the task.
const (
	runDir       = "/dev/shm"
	readyFile    = runDir + "/ready" // the host reads this and the next three
	statusFile   = runDir + "/status"
	progressFile = runDir + "/progress"
	nextMemoFile = runDir + "/memo"

	configFile = runDir + "/postgresql.conf"
	rulesFile  = runDir + "/pg_hba.conf"
	passFile   = runDir + "/pgpass"

	primaryFile     = runDir + "/primary"  // on the primary: its timeline
	archivedFile    = runDir + "/archived" // on a standby: the primary has archived every segment before this one
	stanzaFile      = runDir + "/stanza"   // exists once the bucket is known to be set up
	backupFile      = runDir + "/backup"   // when this member made its last backup
	pushErrorFile   = runDir + "/push.error"
	backupErrorFile = runDir + "/backup.error"
)

// read returns a file's text without its last line ends, or "" if it can't be read.
func read(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimRight(string(text), "\n")
}

// item returns an item of the job's Nomad variable.
func item(name string) string { return read(filepath.Join(secretsDir, name)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// number returns the integer in a text, or 0.
func number(text string) int64 {
	n, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	return n
}

// moment returns the time of a Unix timestamp, or the zero time.
func moment(text string) time.Time {
	if number(text) == 0 {
		return time.Time{}
	}
	return time.Unix(number(text), 0)
}

func timestamp(t time.Time) string { return strconv.FormatInt(t.Unix(), 10) }

// write replaces a file with a line, and waits for the disk. The host reads only what everybody may read.
func write(path, line string) error { return atomicfile.Write(path, []byte(line+"\n"), 0o644) }

// update is write, unless the file has that line. An empty line removes the file.
func update(path, line string) error {
	switch {
	case line == "":
		return remove(path)
	case read(path) == line:
		return nil
	}
	return write(path, line)
}

// remove removes a file, if it exists.
func remove(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// move renames a directory below homeDir, and waits for the disk.
func move(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(homeDir)
}

// randomName returns a name for a copy or a lineage.
func randomName() string {
	var name [4]byte
	_, _ = rand.Read(name[:]) // it never fails
	return hex.EncodeToString(name[:])
}

func renameCopy() error {
	if err := remove(readyFile); err != nil {
		return err
	}
	return write(copyFile, randomName())
}

func newLineage(dir string) error {
	return write(filepath.Join(dir, lineageName), item("generation")+randomName())
}
