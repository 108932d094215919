package check

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The files of the books, as `joule … --output json` prints them.
const (
	LeasesFile   = "leases.json"   // lease list
	OffencesFile = "offences.json" // fine offences
)

// ExplainFile has what `joule lease explain` says of a lease.
func ExplainFile(lease uint64) string { return fmt.Sprintf("L%d.json", lease) }

// Books are the ledger's leases and offences after a run.
type Books struct {
	Leases   []Lease
	Offences []Offence
}

// Lease is the lease of a pool's member.
type Lease struct {
	ID       uint64
	Pool     string
	Host     string
	Alloc    string
	ActiveMs int64 // that is paid as active
	Tenures  []Tenure
	Moves    []Move // by which it got slots
}

// Tenure is a time in which a lease had a slot.
type Tenure struct {
	Slot, Epoch uint32
	From, Until time.Duration // as far as it is paid; Until is 0 where it goes on
}

// Move is why a lease has a slot.
type Move struct {
	At    time.Duration
	Why   string
	Fault string // whose
}

// Offence is what a supplier may be fined for.
type Offence struct {
	ID     uint64 `json:"id"`
	Lease  uint64 `json:"lease_id"`
	Reason string `json:"reason"`
	UnixMs int64  `json:"unix_ms"`
}

// list is what is read of `joule lease list`.
type list struct {
	Leases []struct {
		ID uint64 `json:"id"`
	} `json:"leases"`
}

// explained is what is read of `joule lease explain`.
type explained struct {
	Lease struct {
		ID    uint64 `json:"id"`
		Job   string `json:"job"`
		Host  string `json:"host"`
		Alloc string `json:"alloc_id"`
	} `json:"lease"`
	Cost []struct {
		Dimension string `json:"dimension"`
		Quantity  int64  `json:"quantity"`
	} `json:"cost"`
	Entries []entry `json:"entries"`
	More    bool    `json:"more"`
}

type entry struct {
	Seq    uint64 `json:"seq"`
	UnixMs int64  `json:"unix_ms"`
	Kind   string `json:"kind"`
	Text   string `json:"text"`
}

func (b *Books) read(dir string, ahead time.Duration) error {
	var all list
	if err := readJSON(filepath.Join(dir, LeasesFile), &all); err != nil {
		return err
	}
	var offences struct {
		Offences []Offence `json:"offences"`
	}
	if err := readJSON(filepath.Join(dir, OffencesFile), &offences); err != nil {
		return err
	}
	b.Offences = offences.Offences
	for _, l := range all.Leases {
		path := filepath.Join(dir, ExplainFile(l.ID))
		var e explained
		err := readJSON(path, &e)
		if err == nil && e.More {
			err = fmt.Errorf("%s: it has only a part of the lease's entries", path)
		}
		if err != nil {
			return err
		}
		lease := Lease{ID: e.Lease.ID, Pool: e.Lease.Job, Host: e.Lease.Host, Alloc: e.Lease.Alloc}
		for _, c := range e.Cost {
			if c.Dimension == "base" { // "standby base" is another
				lease.ActiveMs = c.Quantity
			}
		}
		for _, entry := range e.Entries {
			if err := lease.addEntry(&entry, ahead); err != nil {
				return fmt.Errorf("%s: entry %d: %q: %w", path, entry.Seq, entry.Text, err)
			}
		}
		b.Leases = append(b.Leases, lease)
	}
	slices.SortFunc(b.Leases, func(a, b Lease) int { return cmp.Compare(a.ID, b.ID) })
	return nil
}

// addEntry adds a journal entry's slot changes to the lease.
func (l *Lease) addEntry(e *entry, ahead time.Duration) error {
	at := time.Duration(e.UnixMs)*time.Millisecond - ahead
	switch e.Kind {
	case "slot taken":
		t := Tenure{From: at}
		var pool uint32
		_, err := fmt.Sscanf(e.Text, "slot %d of pool %d, epoch %d", &t.Slot, &pool, &t.Epoch)
		l.Tenures = append(l.Tenures, t)
		return err
	case "slot left":
		_, text, _ := strings.Cut(e.Text, "paid until ")
		until, err := time.Parse(time.RFC3339, text)
		if err == nil && len(l.Tenures) == 0 {
			err = fmt.Errorf("lease L%d had none", l.ID)
		}
		if err != nil {
			return err
		}
		l.Tenures[len(l.Tenures)-1].Until = time.Duration(until.UnixNano()) - ahead
	case "slot moved":
		why, fault, _ := strings.Cut(e.Text, ", fault: ")
		l.Moves = append(l.Moves, Move{At: at, Why: why, Fault: fault})
	}
	return nil
}
