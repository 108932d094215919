// Package receipt reads, writes and verifies receipts: documents of the ledger, each with a proof
// that it is in the cluster's signed log. It is pure. docs/reference/receipt-format.md specifies
// the format.
package receipt

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"
)

// FileMax is the size of the largest file, in bytes: a month of about 200,000 leases.
const FileMax = 512 << 20

// TimeLayout is how seals, documents and policies write a time in UTC. Such texts sort as their times do.
const TimeLayout = "2006-01-02T15:04:05.000Z"

const (
	fileHeader  = "joule receipt v1"
	sealHeader  = "joule seal v1"
	pathHeader  = "joule path v1"
	proofHeader = "c2sp.org/tlog-proof@v1"

	itemParagraphs = 4 // document, path, seal, proof
	proofHashesMax = 63
)

// ErrFormat says that a file is not a whole receipt.
var ErrFormat = errors.New("not a valid receipt")

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
}

// Period says that a file has all of a party's documents of a month or a day.
type Period struct {
	Name  string `json:"name"`  // "2026-12" or "2026-12-26"
	Party string `json:"party"` // "customer/acme" or "supplier/west-dc"
}

// Seal is a leaf of the log. It commits to some documents, and to the journal up to a block.
type Seal struct {
	Time      string
	Block     uint64
	Digest    [32]byte
	Documents tlog.Tree
}

// Text returns the bytes that the log holds.
func (s *Seal) Text() []byte {
	return fmt.Appendf(nil, "%s\ntime %s\nblock %d %s\ndocuments %d %s\n", sealHeader, s.Time, s.Block, tlog.Hash(s.Digest), s.Documents.N, s.Documents.Hash)
}

// Item is a document with the proofs that lead from it to a checkpoint.
type Item struct {
	Document  []byte
	Index     int64 // of the document in its seal
	Path      tlog.RecordProof
	Seal      []byte
	SealIndex int64 // of the seal in the log
	SealPath  tlog.RecordProof
}

// Text returns the item as it stands in a file.
func (it *Item) Text() []byte {
	b := fmt.Appendf(nil, "%s\n%s\nindex %d\n", it.Document, pathHeader, it.Index)
	for _, hash := range it.Path {
		b = fmt.Appendf(b, "%s\n", hash)
	}
	b = fmt.Appendf(b, "\n%s\n", it.Seal)
	return append(b, torchwood.FormatProof(it.SealIndex, it.SealPath, nil)...)
}

// Assemble makes a file of items' texts and the signed checkpoint that they lead to. period may be nil.
func Assemble(period *Period, items []string, checkpoint string) []byte {
	text := []byte(fileHeader + "\n")
	if period != nil {
		text = fmt.Appendf(text, "period %s %s\n", period.Name, period.Party)
	}
	text = append(text, '\n')
	for _, item := range items {
		text = append(text, item...)
	}
	return append(text, checkpoint...)
}

// Tidy removes the white space that mail and editors add around a file.
func Tidy(text []byte) []byte {
	text = bytes.TrimSpace(text)
	if len(text) == 0 {
		return nil
	}
	return append(text, '\n')
}

// file is a receipt of which nothing is verified yet.
type file struct {
	period     *Period
	items      []Item
	checkpoint []byte
}

func checkStart(text []byte) error {
	first, _, _ := bytes.Cut(text[:min(len(text), 64)], []byte("\n"))
	switch {
	case string(first) == fileHeader:
		return nil
	case len(text) == 0:
		return malformed("the file is empty")
	case bytes.HasPrefix(first, []byte("joule receipt v")):
		return malformed("it begins with %q, and this release reads %q: upgrade joule", first, fileHeader)
	}
	return malformed("it begins with %.40q, not with %q", first, fileHeader)
}

func parseFile(text []byte) (*file, error) {
	if len(text) > FileMax {
		return nil, malformed("it has %d bytes, at most %d", len(text), FileMax)
	}
	if err := checkStart(text); err != nil {
		return nil, err
	}
	header, rest := cutParagraph(text)
	f := &file{}
	_, line, _ := strings.Cut(string(header), "\n")
	if line != "" {
		f.period = &Period{}
		_, err := fmt.Sscanf(line, "period %s %s\n", &f.period.Name, &f.period.Party)
		if err != nil || !isPlain(line) || strings.Count(line, "\n") != 1 {
			return nil, malformed("its second line is %.60q, not a period", line)
		}
	}
	for !isCheckpoint(rest) {
		var parts [itemParagraphs][]byte
		for i := range parts {
			parts[i], rest = cutParagraph(rest)
		}
		if len(rest) == 0 {
			return nil, malformed("it is cut short: the signed checkpoint at its end is missing")
		}
		item, err := parseItem(parts)
		if err != nil {
			return nil, err
		}
		f.items = append(f.items, item)
	}
	f.checkpoint = rest
	if len(f.items) == 0 && f.period == nil {
		return nil, malformed("it has no document")
	}
	return f, nil
}

// cutParagraph returns the text before the first empty line, with its last newline, and the text after it.
func cutParagraph(text []byte) (paragraph, rest []byte) {
	end := bytes.Index(text, []byte("\n\n"))
	if end < 0 {
		return text, nil
	}
	return text[:end+1], text[end+2:]
}

// isCheckpoint reports whether the text's second paragraph holds signatures.
func isCheckpoint(text []byte) bool {
	_, second := cutParagraph(text)
	return bytes.HasPrefix(second, []byte("— "))
}

func parseItem(parts [itemParagraphs][]byte) (Item, error) {
	it := Item{Document: parts[0], Seal: parts[2]}
	var err error
	it.Index, it.Path, err = parseProof(pathHeader, parts[1])
	if err != nil {
		return it, err
	}
	it.SealIndex, it.SealPath, err = parseProof(proofHeader, parts[3])
	return it, err
}

func parseProof(header string, text []byte) (index int64, path tlog.RecordProof, _ error) {
	lines := strings.SplitN(strings.TrimSuffix(string(text), "\n"), "\n", proofHashesMax+3)
	if len(lines) < 2 || lines[0] != header {
		return 0, nil, malformed("%.40q stands where %q and an index belong", text, header)
	}
	index, err := strconv.ParseInt(strings.TrimPrefix(lines[1], "index "), 10, 63)
	if err != nil || index < 0 || lines[1] != fmt.Sprint("index ", index) {
		return 0, nil, malformed("%.40q is no index", lines[1])
	}
	for _, line := range lines[2:] {
		hash, err := tlog.ParseHash(line)
		if err != nil || hash.String() != line {
			return 0, nil, malformed("%.50q is no hash", line)
		}
		path = append(path, hash)
	}
	return index, path, nil
}

// ParseSeal returns the tree of a seal's documents.
func ParseSeal(text []byte) (tlog.Tree, error) {
	var tree tlog.Tree
	var time, digest, root string
	var block uint64
	_, err := fmt.Sscanf(string(text), sealHeader+"\ntime %s\nblock %d %s\ndocuments %d %s\n", &time, &block, &digest, &tree.N, &root)
	if err == nil {
		tree.Hash, err = tlog.ParseHash(root)
	}
	if err != nil || tree.N > treeMax {
		return tree, malformed("%.60q is no seal", text)
	}
	return tree, nil
}

// SealTime returns the time of a seal that ParseSeal has accepted.
func SealTime(text []byte) string {
	var time string
	_, _ = fmt.Sscanf(string(text), sealHeader+"\ntime %s\n", &time)
	return time
}

// CheckpointOf returns the signed checkpoint of a receipt, or the text itself if it is a checkpoint.
func CheckpointOf(text []byte) ([]byte, error) {
	if isCheckpoint(text) && checkStart(text) != nil {
		return text, nil
	}
	f, err := parseFile(text)
	if err != nil {
		return nil, err
	}
	return f.checkpoint, nil
}
