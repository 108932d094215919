package receipt

import (
	"bytes"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"
)

// ErrChanged says that a text or its proof is not what the servers sealed.
var ErrChanged = errors.New("was changed")

// Verified is what a receipt proves.
type Verified struct {
	Checkpoint *Checkpoint
	Documents  []Proven
	Coverage   *Coverage // nil: the file is not for a period

	Undocumented []Undocumented
}

// Proven is a document that is in the log.
type Proven struct {
	*Document
	SealIndex int64
	Lease     *Lease // nil: another kind of document
}

// Verify checks a receipt: the checkpoint's signatures, that each document is in the log, each
// document's arithmetic, that statements agree with the documents and, in a file for a period, that no
// document is missing.
func Verify(text []byte, policy *Policy) (*Verified, error) {
	f, err := parseFile(text)
	if err != nil {
		return nil, err
	}
	v := &Verified{}
	v.Checkpoint, err = policy.OpenCheckpoint(f.checkpoint)
	if err != nil {
		return nil, err
	}
	if err := policy.checkWitnesses(v.Checkpoint); err != nil {
		return nil, err
	}
	hashes := map[string]tlog.Hash{}
	for i := range f.items {
		proven, err := f.items[i].verify(v.Checkpoint.Tree)
		if err != nil {
			return nil, err
		}
		if err := policy.checkTime(proven.Document, f.items[i].Seal); err != nil {
			return nil, err
		}
		if _, twice := hashes[proven.Name]; twice {
			return nil, fmt.Errorf("%s is in the file twice", proven.Name)
		}
		hashes[proven.Name] = tlog.RecordHash(f.items[i].Document)
		v.Documents = append(v.Documents, proven)
	}
	if err := v.checkStatements(f.period, hashes); err != nil {
		return nil, err
	}
	return v, nil
}

func (v *Verified) checkStatements(period *Period, hashes map[string]tlog.Hash) (err error) {
	var undocumented []line
	if period == nil {
		undocumented, err = tieSingleStatements(v.Documents)
	} else {
		v.Coverage, err = checkPeriod(*period, v.Documents, hashes)
	}
	if err != nil {
		return err
	}
	if v.Coverage != nil {
		undocumented = v.Coverage.undocumented
	}
	v.Undocumented, err = sumByReason(undocumented)
	return err
}

func (it *Item) verify(log tlog.Tree) (Proven, error) {
	proven := Proven{SealIndex: it.SealIndex}
	documents, err := ParseSeal(it.Seal)
	if err != nil {
		return proven, err
	}
	name, _, _ := bytes.Cut(it.Document, []byte("\n"))
	if tlog.CheckRecord(it.SealPath, log.N, log.Hash, it.SealIndex, tlog.RecordHash(it.Seal)) != nil {
		return proven, fmt.Errorf("the seal of %.80q is not in the log that the servers signed: the seal or its proof %w", name, ErrChanged)
	}
	if tlog.CheckRecord(it.Path, documents.N, documents.Hash, it.Index, tlog.RecordHash(it.Document)) != nil {
		return proven, fmt.Errorf("%.80q is not the document that the servers sealed: its text or its proof %w", name, ErrChanged)
	}
	proven.Document, err = ParseDocument(it.Document)
	if err != nil {
		return proven, err
	}
	proven.Lease, err = proven.Check()
	return proven, err
}

// Check verifies a document's own content. It returns a Lease if the document is one.
func (d *Document) Check() (lease *Lease, err error) {
	switch d.Kind() {
	case "lease":
		lease, err = checkLease(d)
	case "statement":
		err = checkStatement(d)
	}
	if d.err != nil {
		return nil, d.err
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.Name, err)
	}
	return lease, nil
}
