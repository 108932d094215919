package seal

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// stubKeys are the lines of a lease's document that its stub keeps: whose it is, and what only a reading of
// the whole journal gives.
var stubKeys = []string{"lease", "salt", "day", "customer", "supplier", "rate"}

// Stub shortens a lease's document to what Rebuild needs beside the lease's entries. A stub has the document's owners.
func Stub(document []byte) (stub []byte) {
	for line := range strings.Lines(string(document)) {
		key, values, _ := strings.Cut(line, " ")
		if key == "host" {
			name, _, _ := strings.Cut(values, " ")
			stub = fmt.Appendln(stub, key, name)
		} else if slices.Contains(stubKeys, key) {
			stub = append(stub, line...)
		}
	}
	return stub
}

// LeaseOf returns the lease that a name, a document or a stub is of; 0: it is of another kind.
func LeaseOf(text []byte) ledger.LeaseID {
	name, _, _ := bytes.Cut(text, []byte("\n"))
	var id ledger.LeaseID
	_, _ = fmt.Sscanf(string(name), "lease L%d", &id) // there is no lease 0
	if string(name) != fmt.Sprint("lease L", id) {
		return 0
	}
	return id
}

// HostKey returns the key that a host's documents show.
func (s *Sealer) HostKey(id ledger.HostID) [32]byte { return s.Hosts[id].PublicKey }

// Rebuild is the inverse of Stub. entries are the lease's, as journal.Sums gives them, and lastUsage is the
// block with its last usage entry, or nil. The caller must compare the result with the document's hash.
func Rebuild(stub []byte, entries []ledger.Entry, lastUsage *wire.Block, hostKey [32]byte) []byte {
	s := New()
	var l *lease
	for i := range entries {
		if opened, ok := entries[i].Fact.(*ledger.LeaseOpened); ok {
			s.Time = entries[i].Time
			s.leaseFact(opened)
			l = s.recent
		}
	}
	if l == nil {
		return nil
	}
	for i := range entries {
		if _, opened := entries[i].Fact.(*ledger.LeaseOpened); !opened {
			s.Time = entries[i].Time
			s.entry(&entries[i])
		}
	}
	if lastUsage != nil {
		for i := range min(len(lastUsage.Envelopes), len(lastUsage.Results)) {
			s.command(lastUsage.Envelopes[i].Command, &lastUsage.Results[i])
		}
	}
	d := &Document{}
	l.Rates = nil // the sums of entries don't tell the exchange rates apart
	for line := range strings.Lines(string(stub)) {
		switch {
		case strings.HasPrefix(line, "rate "):
			var c conversion
			_, _ = fmt.Sscanf(line, "rate %d %d %d", &c.Low, &c.High, &c.NJ) // a fault shows in the hash
			l.Rates = append(l.Rates, c)
		case strings.HasPrefix(line, "host "):
			d.line(strings.TrimSpace(line), base64.StdEncoding.EncodeToString(hostKey[:]))
		default:
			d.Text = append(d.Text, line...)
		}
	}
	d.leaseLines(l)
	return d.Text
}
