package hostd

import (
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

// reportEvery is how often a member's report_dir is read. A database's promotion waits for it once.
const reportEvery = 50 * time.Millisecond

// reports are the files of a report_dir, each with what takes its line into a heartbeat.
var reports = map[string]func(*standby.Member, string) error{
	"status": func(m *standby.Member, line string) error {
		m.Status = printableLine(line)
		return nil
	},
	"progress": func(m *standby.Member, line string) error {
		n, err := strconv.ParseUint(line, 10, 64)
		if err != nil {
			return fmt.Errorf("must be a whole number from 0 (got %.40q)", line)
		}
		m.Progress = n
		return nil
	},
	"memo": func(m *standby.Member, line string) error {
		if line != printableLine(line) {
			return fmt.Errorf("must be at most %d characters of printable ASCII (got %.40q)", container.ReportBytesMax, line)
		}
		m.NextMemo = line
		return nil
	},
}

// printableLine shortens a line to what servers take, and replaces all but printable ASCII.
func printableLine(line string) string {
	line = strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, line)
	return line[:min(len(line), container.ReportBytesMax)]
}

// watchReports puts what a member writes in its report_dir into heartbeats, until it ends.
func (t *task) watchReports() {
	pid, last, told := shim.PidIn(t.dir), map[string]string{}, map[string]bool{}
	for t.pool.ReportDir != "" && !t.hasExited() && machine.Sleep(t.d.ctx, reportEvery) {
		for name, take := range reports {
			file := path.Join(t.pool.ReportDir, name)
			line, err := container.ReadReport(pid, file)
			if err == nil && line != last[name] {
				last[name] = line
				if t.d.terms.update(t.lease(), func(m *standby.Member) { err = take(m, strings.TrimSpace(line)) }) && name == "memo" {
					t.d.sessions.Beat()
				}
			} else if !errors.Is(err, container.ErrNoReport) {
				continue // unchanged, missing or half written
			}
			if err != nil && !told[name] {
				told[name] = true
				t.notify(fmt.Sprintf("pool.report_dir: %s is ignored: it %v", file, err))
			}
		}
	}
}

// showMemo lets the task read a version of its pool's memo. The version is stored first, so that
// the next hostd shows no older one from a server that lags.
func (t *task) showMemo(memo standby.Memo) error {
	m := t.member.Load()
	if m == nil || memo.Version <= m.shownMemo {
		return nil
	}
	if err := t.saveBy(func(r *record) { r.Memo = memo }, statefile.Put); err != nil {
		return err
	}
	if err := container.WriteMemoFile(t.dir, memo.Text); err != nil {
		return err
	}
	m.shownMemo = memo.Version
	return nil
}
