package pgmember

import (
	"log"
	"sync"

	"github.com/joulecloud/joule/internal/dbstatus"
)

// status is the member's status line, to which several goroutines contribute.
type status struct {
	mu       sync.Mutex
	member   dbstatus.Member
	faults   map[string]string // the reason for each of dbstatus's faults
	lastLine string
}

// faultOrder decides which fault the line shows.
var faultOrder = []string{dbstatus.FaultSettings, dbstatus.FaultArchive, dbstatus.FaultBackup, dbstatus.FaultRehearsal, dbstatus.FaultCollation}

// change edits the status, and publishes it.
func (s *status) change(edit func(*dbstatus.Member)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	edit(&s.member)
	shown := s.member
	for _, fault := range faultOrder {
		if reason := s.faults[fault]; reason != "" {
			shown.Fault = fault
			shown.Text += "; " + reason
			break
		}
	}
	line := shown.Line()
	if shown.Role == "" || line == s.lastLine {
		return
	}
	if err := write(statusFile, line); err != nil {
		log.Print(err)
		return
	}
	s.lastLine = line
}

// say sets the role and its text. A new role is logged, and so is any news but that of a standby's lag.
func (s *status) say(copyName, role, text string) {
	s.change(func(m *dbstatus.Member) {
		if m.Role != role || m.Text != text && role != dbstatus.Behind {
			log.Printf("copy %s: %s", copyName, text)
		}
		m.Copy, m.Role, m.Text = copyName, role, text
	})
}

// fault sets the reason for a fault. An empty reason clears it.
func (s *status) fault(name, what, reason string) {
	if reason != "" {
		reason = what + ": " + reason
	}
	s.change(func(*dbstatus.Member) { s.faults[name] = reason })
}
