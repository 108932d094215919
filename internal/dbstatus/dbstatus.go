// Package dbstatus writes and reads the status lines of the members of jobs/postgres.nomad.hcl, and finds what is wrong
// with their database. A line is a sentence for people, followed by facts in brackets:
//
//	copy fd5fa4e0: primary; commits wait for 12a5688a [role=primary disk=40/2000 backup=1766748000]
package dbstatus

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The roles of members.
const (
	Primary   = "primary"
	Blocked   = "blocked" // a primary whose commits wait for a standby
	Standby   = "standby" // it can take over
	Behind    = "behind"  // a standby that can't
	Joining   = "joining"
	Restoring = "restoring"
	Failed    = "failed"
)

// The faults that a member reports besides its role. Its text has the reason.
const (
	FaultArchive   = "archive"
	FaultBackup    = "backup"
	FaultRehearsal = "rehearsal"
	FaultSettings  = "settings"
	FaultCollation = "collation"
)

// ExitNoRoom is the exit code of a member's rehearsal if its host has no room for a second copy.
const ExitNoRoom = 4

// LossMax is the promise of how many commits the loss of all copies may cost.
const LossMax = 10 * time.Second

// Member is what one member says of itself.
type Member struct {
	Copy, Role, Text     string
	DiskUsed, DiskSize   int64  // MiB; 0: unknown
	Fault                string // such as FaultArchive
	HasBucket            bool   // only a primary says
	Closed               bool   // it refuses clients, for `joule db stop` or an upgrade
	Backup, Rehearsed    time.Time
	Restored, RestoredTo time.Time // when it restored the backup by itself, and that backup's last commit
	Missed               time.Time // when it found the former primary gone

	// The scripts of release 0.4 report none of these.
	Revision          string        // of the variable's items that it has applied
	DataUsed, DataMax int64         // MiB of tables and indexes; above DataMax, writes are refused
	Full              bool          // it refuses writes
	Unsaved           time.Duration // the age of the oldest commit that the bucket may lack; 0: unknown
}

// Supervised reports whether a member runs joule-postgres, rather than the scripts of release 0.4.
func (m *Member) Supervised() bool { return m.Revision != "" }

// RevisedItems are the items of a database's Nomad variable whose changes members confirm.
var RevisedItems = []string{"config", "bucket_key", "bucket_secret", "bucket_region", "bucket_ca"}

// Revision returns a short digest of the RevisedItems.
func Revision(items map[string]string) string {
	digest := sha256.New()
	for _, name := range RevisedItems {
		_, _ = fmt.Fprintf(digest, "%q", strings.TrimSpace(items[name])) // a hash can't fail
	}
	return fmt.Sprintf("%x", digest.Sum(nil)[:3])
}

// lineBytesMax is what a host passes on of a status line.
const lineBytesMax = 255

// Line returns the member's status line. It shortens the text so that all facts fit.
func (m *Member) Line() string {
	facts := " [role=" + m.Role
	add := func(known bool, format string, args ...any) {
		if known {
			facts += " " + fmt.Sprintf(format, args...)
		}
	}
	add(m.DiskSize > 0, "disk=%d/%d data=%d/%d", m.DiskUsed, m.DiskSize, m.DataUsed, m.DataMax)
	add(m.Full, "full=1")
	add(m.HasBucket, "backup=%d", unix(m.Backup))
	add(m.Unsaved > 0, "unsaved=%d", m.Unsaved/time.Second)
	add(m.Fault != "", "fault=%s", m.Fault)
	add(!m.Rehearsed.IsZero(), "rehearsed=%d", unix(m.Rehearsed))
	add(!m.Restored.IsZero(), "restored=%d/%d/%d", unix(m.Restored), unix(m.RestoredTo), unix(m.Missed))
	add(m.Closed, "closed=1")
	add(m.Revision != "", "rev=%s", m.Revision)
	facts += "]"

	text := strings.Map(printable, "copy "+m.Copy+": "+m.Text)
	return text[:min(len(text), max(lineBytesMax-len(facts), 0))] + facts
}

func printable(r rune) rune {
	if r < ' ' || r > '~' {
		return '?'
	}
	return r
}

func unix(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

// Parse reads a status line. It reports false for the line of another job.
func Parse(line string) (m Member, ok bool) {
	at := strings.LastIndex(line, " [role=")
	if at < 0 || !strings.HasSuffix(line, "]") {
		return m, false
	}
	m.Copy, m.Text, _ = strings.Cut(strings.TrimPrefix(line[:at], "copy "), ": ")
	for fact := range strings.FieldsSeq(line[at+2 : len(line)-1]) {
		key, value, _ := strings.Cut(fact, "=")
		first, second, _ := strings.Cut(value, "/")
		switch key {
		case "role":
			m.Role = value
		case "fault":
			m.Fault = value
		case "disk":
			m.DiskUsed, m.DiskSize = number(first), number(second)
		case "backup":
			m.HasBucket, m.Backup = true, moment(value)
		case "rehearsed":
			m.Rehearsed = moment(value)
		case "restored":
			to, missed, _ := strings.Cut(second, "/")
			m.Restored, m.RestoredTo, m.Missed = moment(first), moment(to), moment(missed)
		case "closed":
			m.Closed = true
		case "data":
			m.DataUsed, m.DataMax = number(first), number(second)
		case "full":
			m.Full = true
		case "unsaved":
			m.Unsaved = time.Duration(min(number(value), 1<<32)) * time.Second
		case "rev":
			m.Revision = value
		}
	}
	return m, true
}

func number(text string) int64 {
	n, err := strconv.ParseUint(text, 10, 36)
	if err != nil {
		return 0
	}
	return int64(n)
}

func moment(unix string) time.Time {
	if number(unix) == 0 {
		return time.Time{}
	}
	return time.Unix(number(unix), 0).UTC()
}

// Database is the members that are connected.
type Database []Member

// Primary returns the primary, whether or not its commits wait; nil if there is none.
func (d Database) Primary() *Member {
	for i := range d {
		if d[i].Role == Primary || d[i].Role == Blocked {
			return &d[i]
		}
	}
	return nil
}

// Count returns how many members have a role.
func (d Database) Count(role string) (n int) {
	for _, m := range d {
		if m.Role == role {
			n++
		}
	}
	return n
}

// Rehearsed returns when a restore was last rehearsed; zero if no member knows.
func (d Database) Rehearsed() (last time.Time) {
	for _, m := range d {
		if m.Rehearsed.After(last) {
			last = m.Rehearsed
		}
	}
	return last
}

// Problem is something that a database's owner should know.
type Problem struct {
	Code, Summary, Detail string
	Down                  bool // clients can't commit
}

// The codes of problems, which are also those of their alerts.
const (
	CodeDown     = "database_down"
	CodeClosed   = "database_closed"
	CodeMember   = "database_member_failed"
	CodeBackup   = "database_backup"
	CodeUnsaved  = "database_unsaved"
	CodeDisk     = "database_disk"
	CodeRestored = "database_restored"
)

const (
	backupAgeMax    = 3 * time.Hour  // one is due every hour
	rehearsalAgeMax = 72 * time.Hour // one is due every day
	restoreNews     = 24 * time.Hour
	diskPercentMax  = 80
)

// Problems returns what is wrong, the most urgent first.
func (d Database) Problems(now time.Time) (problems []Problem) {
	add := func(code, summary, detail string) {
		problems = append(problems, Problem{Code: code, Summary: summary, Detail: detail, Down: code == CodeDown})
	}
	primary := d.Primary()
	switch {
	case len(d) == 0:
		return nil
	case primary == nil:
		add(CodeDown, "no primary", d[0].Text)
	case primary.Closed:
		add(CodeClosed, "stopped", "it refuses clients until `joule db start`. Its copies keep running, and are charged")
	case primary.Role == Blocked:
		add(CodeDown, "can't commit", "the primary has no standby")
	}
	if primary != nil && primary.Full {
		add(CodeDown, "disk is full", fmt.Sprintf("it refuses writes, since %s. %s", primary.dataSize(), AdviceDisk))
	}
	if primary != nil && primary.Unsaved > LossMax {
		add(CodeUnsaved, "backups are behind", fmt.Sprintf("WAL isn't in the bucket yet, so the loss of all copies would cost up to %v of commits (%s)", primary.Unsaved, primary.Text))
	}
	for _, m := range d {
		if m.Role == Failed {
			add(CodeMember, "a copy failed", m.Text)
		}
		switch m.Fault {
		case "":
		case FaultSettings:
			add(CodeMember, "settings are wrong", m.Text)
		case FaultCollation:
			add(CodeMember, "indexes may be wrong", m.Text+". "+adviceCollation)
		default:
			add(CodeBackup, "backups fail", m.Text)
		}
	}
	if primary != nil && !primary.Backup.IsZero() && now.Sub(primary.Backup) > backupAgeMax {
		add(CodeBackup, "backup is old", "the last backup is from "+When(primary.Backup))
	}
	if last := d.Rehearsed(); !last.IsZero() && now.Sub(last) > rehearsalAgeMax {
		add(CodeBackup, "backup is untested", "a restore was last rehearsed at "+When(last))
	}
	for _, m := range d {
		if m.DiskSize > 0 && m.DiskUsed*100 > m.DiskSize*diskPercentMax {
			add(CodeDisk, "disk is nearly full", fmt.Sprintf("copy %s uses %d of %d MiB", m.Copy, m.DiskUsed, m.DiskSize))
		}
	}
	if primary != nil && !primary.Full && primary.DataUsed*100 > primary.DataMax*diskPercentMax {
		add(CodeDisk, "disk is nearly full", primary.dataSize()+". Above that, writes are refused. "+AdviceDisk)
	}
	for _, m := range d {
		if now.Sub(m.Restored) < restoreNews {
			add(CodeRestored, "restored", m.loss())
		}
	}
	return problems
}

const adviceCollation = "Once all copies have that image, run REINDEX DATABASE and ALTER DATABASE NAME REFRESH COLLATION VERSION in each"

// AdviceDisk says what to do about a full disk.
const AdviceDisk = "`joule db scale NAME --disk MIB` adds room, and `joule db connect` can drop or truncate tables"

func (m *Member) dataSize() string {
	return fmt.Sprintf("its data takes %d of at most %d MiB", m.DataUsed, m.DataMax)
}

// loss says what a restore has cost. The former primary can have committed only until it was missed.
func (m *Member) loss() string {
	text := "all copies were lost, and it restored its backup at " + When(m.Restored)
	if m.RestoredTo.IsZero() || m.Missed.Before(m.RestoredTo) {
		return text + ". How many commits it lost is not known"
	}
	most := m.Missed.Sub(m.RestoredTo) + time.Second // both are rounded down
	return fmt.Sprintf("%s. It lost at most %v of commits: any after %s", text, most, When(m.RestoredTo))
}

// When formats a time for these texts.
func When(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
