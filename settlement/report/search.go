package report

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Name is the name of a customer, job, supplier or host.
type Name struct {
	Of    By
	Owner uint32 // a job's customer or a host's supplier
	Text  string
}

func (f *folder) name(n Name) {
	key := appendUints(textKey(tagName, strings.ToLower(n.Text)), 0, uint64(n.Of), uint64(n.Owner))
	f.records.put(appendText(key, n.Text), nil)
}

// shortAlloc is how much of an allocation's id Nomad prints.
const shortAlloc = 8

func allocKey(id string) []byte {
	return append(textKey(tagAlloc, strings.ToLower(id[:min(shortAlloc, len(id))])), 0)
}

// Found is what matches a text, whatever its case. Exact matches come first.
type Found struct {
	Names    []Name           // that contain it
	Payments []Payment        // whose references begin with it
	Leases   []ledger.LeaseID // whose allocations have the same first eight characters
}

// Search returns at most limit matches of each kind. text must not contain a zero byte.
func (x *Index) Search(ctx context.Context, text string, limit int) (found Found, err error) {
	text = strings.ToLower(text)
	names, refs, allocs := []byte{tagName}, textKey(tagRef, text), allocKey(text)
	var recent records
	err = x.read(ctx, func(b *batch) { recent = b.records.under(names, refs, allocs) }, func(t *table) error {
		part := []byte(text)
		found.Names = collect(recent, t, limit, func(key []byte, _ value) (Name, bool) {
			lower, rest, _ := bytes.Cut(key[1:], []byte{0})
			if v := value(rest); bytes.Contains(lower, part) {
				return Name{Of: By(v.uint()), Owner: uint32(v.uint()), Text: v.text()}, true
			}
			return Name{}, false
		}, textKey(tagName, text+"\x00"), names)
		found.Payments = collect(recent, t, limit, func(_ []byte, v value) (Payment, bool) {
			return decodePayment(v), true
		}, textKey(tagRef, text+"\x00"), refs)
		found.Leases = collect(recent, t, limit, func(key []byte, _ value) (ledger.LeaseID, bool) {
			v := value(key[len(allocs):])
			return ledger.LeaseID(v.uint()), true
		}, allocs)
		return nil
	})
	return found, err
}

// collect returns the first distinct matches among the records under each prefix in turn.
func collect[T comparable](recent records, t *table, limit int, match func([]byte, value) (T, bool), prefixes ...[]byte) (out []T) {
	for _, prefix := range prefixes {
		for key, v := range recent.then(t, prefix, prefix) {
			if len(out) == limit {
				return out
			}
			if m, ok := match(key, v); ok && !slices.Contains(out, m) {
				out = append(out, m)
			}
		}
	}
	return out
}
