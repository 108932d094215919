package backup

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// formatVersion is that of the files that this program writes and reads.
const formatVersion = 1

// The archive's names.
const (
	metaName   = "meta.json"
	stateName  = "state"
	partPrefix = "journal/"
	sumsName   = "SHA256SUMS"
)

// partBytes is how much of the journal one part of the archive has.
const partBytes = 8 << 20

// Meta says what a backup is.
type Meta struct {
	Format       int    `json:"format"`
	Created      string `json:"created"` // RFC 3339
	Server       string `json:"server"`  // that made it
	Program      string `json:"program"` // its version
	Block        uint64 `json:"block"`   // the last one in it
	Digest       string `json:"digest"`  // of it, hex
	Entries      uint64 `json:"entries"` // of the journal
	LedgerUnixMs int64  `json:"ledger_unix_ms"`
	Accounts     uint32 `json:"accounts"`
	Leases       uint64 `json:"leases"`
	StateBytes   int64  `json:"state_bytes"`

	Address string `json:"address,omitempty"` // of that server's API; releases up to 0.5 don't record it

	NomadBytes int64   `json:"nomad_bytes,omitempty"` // of Nomad's state; 0: the backup doesn't have it
	NomadError string  `json:"nomad_error,omitempty"` // why Nomad's state is missing, if it belongs in the backup
	nomad      *[]byte // what WithNomad found; a pointer keeps Meta comparable

	SettingsBytes int64   `json:"settings_bytes,omitempty"` // of the servers' settings; 0: the backup doesn't have them
	SettingsError string  `json:"settings_error,omitempty"` // why they are missing, if they belong in the backup
	settings      *[]byte // what WithSettings found
}

// Source is what a backup is made of; it must hold still.
type Source struct {
	State  *ledger.State
	Extra  []byte // the snapshot's own last part
	Block  uint64
	Digest ledger.Digest
	Blocks iter.Seq2[[]byte, error] // from the first on; it may have more than Block
}

// Write writes a backup.
func Write(w io.Writer, m Meta, src Source) error {
	// The state is encoded twice, since an archive wants sizes beforehand.
	var size counter
	if err := wire.WriteState(&size, src.State, src.Extra); err != nil {
		return err
	}
	m.Format, m.Block, m.Digest = formatVersion, src.Block, fmt.Sprintf("%x", src.Digest)
	m.Entries, m.LedgerUnixMs, m.StateBytes = src.State.EntryCount, int64(src.State.Now), size.n
	m.Accounts, m.Leases = uint32(src.State.Balances.Count), src.State.Leases.Count
	if m.nomad != nil {
		m.Format = formatWithNomad
	}
	if m.settings != nil {
		m.Format = formatWithSettings
	}
	if m.Created == "" {
		m.Created = time.Now().UTC().Format(time.RFC3339)
	}
	// More effort makes a file of records a thirtieth smaller, in three times the time.
	gz, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	a := &archive{tar: tar.NewWriter(gz)}
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	a.file(metaName, append(text, '\n'))
	a.begin(stateName, size.n)
	if a.err == nil {
		a.err = wire.WriteState(a, src.State, src.Extra)
	}
	a.end()
	if m.settings != nil {
		a.file(settingsName, *m.settings)
	}
	if m.nomad != nil {
		a.file(nomadName, *m.nomad)
	}
	if err := a.journal(src); err != nil {
		return err
	}
	a.file(sumsName, a.sums.Bytes())
	if a.err != nil {
		return fmt.Errorf("write backup: %w", a.err)
	}
	if err := errors.Join(a.tar.Close(), gz.Close()); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

type counter struct{ n int64 }

func (c *counter) Write(p []byte) (int, error) { c.n += int64(len(p)); return len(p), nil }

// archive keeps its first error.
type archive struct {
	tar  *tar.Writer
	name string
	sum  hash.Hash
	sums bytes.Buffer
	err  error
}

func (a *archive) begin(name string, size int64) {
	a.name, a.sum = name, sha256.New()
	if a.err == nil {
		a.err = a.tar.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, Typeflag: tar.TypeReg})
	}
}

func (a *archive) Write(p []byte) (int, error) {
	n, err := a.tar.Write(p)
	a.sum.Write(p[:n])
	return n, err
}

func (a *archive) end() { fmt.Fprintf(&a.sums, "%x  %s\n", a.sum.Sum(nil), a.name) }

func (a *archive) file(name string, content []byte) {
	a.begin(name, int64(len(content)))
	if a.err == nil {
		_, a.err = a.Write(content)
	}
	a.end()
}

func (a *archive) journal(src Source) error {
	var part []byte
	var seq uint64
	parts := 0
	flush := func() {
		parts++
		a.file(fmt.Sprintf("%s%08d", partPrefix, parts), part)
		part = part[:0]
	}
	for encoded, err := range src.Blocks {
		if seq == src.Block {
			break
		}
		if err != nil {
			return fmt.Errorf("read journal block %d: %w", seq+1, err)
		}
		part = binary.LittleEndian.AppendUint32(part, uint32(len(encoded)))
		part = append(part, encoded...)
		if seq++; len(part) >= partBytes {
			flush()
		}
		if a.err != nil {
			return fmt.Errorf("write backup: %w", a.err)
		}
	}
	if seq != src.Block {
		return fmt.Errorf("the journal ends at block %d, the state at %d", seq, src.Block)
	}
	if len(part) > 0 {
		flush()
	}
	return nil
}
