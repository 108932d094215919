package wire

import (
	"encoding/binary"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// A batch of version 2 has at least one compact record. Each extra dimension adds a version,
// for the batches in which it is the last one, so the first byte tells a batch's command kind.
const (
	batchVersion        = 1
	compactBatchVersion = 2
	lastBatchVersion    = compactBatchVersion + dimension.Extras

	batchHead = 1 + 4 + 16 + 4
)

// AppendBatch appends a host's batch of records: what it signs. The boot id
// ties the records to one run of the host's kernel and its monotonic clock.
func AppendBatch(dst []byte, host HostID, boot [16]byte, records []Record) []byte {
	dst = append(dst, batchVersionOf(&UsageBatch{Records: records}))
	dst = appendU32(dst, uint32(host))
	dst = append(dst, boot[:]...)
	dst = appendU32(dst, uint32(len(records)))
	for i := range records {
		dst = AppendRecord(dst, &records[i])
	}
	return dst
}

func batchVersionOf(b *UsageBatch) byte {
	if b.Compact() {
		return compactBatchVersion + byte(b.ExtraWidth())
	}
	return batchVersion
}

// BatchSize is the length of a batch of n records of version 1 in bytes. Compact
// ones hardly ever take as much.
func BatchSize(n int) int { return batchHead + n*RecordSize }

// DecodeBatch is the inverse of AppendBatch. It fills every record's Hash,
// leaves into.Signature alone, and reuses into.Records where its capacity is
// enough (then it does not allocate). After an error into is unspecified. A
// batch of more than BatchRecordsMax records is an error.
func DecodeBatch(b []byte, into *UsageBatch) error {
	d := decoder{what: "usage batch", b: b}
	d.batch(into)
	return d.end()
}

// HeartbeatLeasesMax is how many leases a host names in a heartbeat at most.
const HeartbeatLeasesMax = 4096

// ProvisionalRecordsMax limits a provisional batch, which every server keeps in memory.
const ProvisionalRecordsMax = 128

// SignedBatch is a ledger.UsageBatch on its way into the log, still as its host
// sent it: there it encodes to the same bytes. CheckBatch must have passed it.
type SignedBatch struct {
	Batch     []byte
	Signature [64]byte
}

// Kind implements ledger.Command.
func (b *SignedBatch) Kind() ledger.CommandKind {
	if isCompact(b.Batch) {
		return ledger.BatchKind(true, int(b.Batch[0]-compactBatchVersion))
	}
	return ledger.KindUsageBatch
}

// Fields implements ledger.Command; like a ledger.UsageBatch it lists none.
func (*SignedBatch) Fields(*ledger.Fields) {}

// CheckBatch says whether DecodeBatch accepts b, and whose batch of how many
// records it is, at a small part of the cost. Errors are those of DecodeBatch.
func CheckBatch(b []byte) (host HostID, records int, err error) {
	if len(b) >= batchHead && b[0] >= batchVersion && b[0] <= lastBatchVersion {
		records = int(binary.LittleEndian.Uint32(b[1+4+16:]))
		rest, version, ok := b[batchHead:], byte(batchVersion), records <= BatchRecordsMax
		for i := 0; ok && i < records; i++ {
			n := recordLen(rest)
			switch ok = n > 0; {
			case ok && rest[0] == compactVersion:
				version = max(version, compactBatchVersion)
			case ok && rest[0] == extraVersion:
				extra, size := readExtra(rest[n:])
				version = max(version, compactBatchVersion+byte(extra.Known.Width()))
				n, ok = n+size, size > 0
			}
			rest = rest[n:]
		}
		ok = ok && len(rest) == 0 && b[0] == version
		if ok {
			return HostID(binary.LittleEndian.Uint32(b[1:])), records, nil
		}
	}
	var into ledger.UsageBatch // to say what is wrong
	err = DecodeBatch(b, &into)
	return into.Host, len(into.Records), err
}

func (d *decoder) batch(into *ledger.UsageBatch) {
	version := byte(batchVersion)
	if isCompact(d.b[d.off:]) {
		version = d.b[d.off]
	}
	d.version("version", version)
	into.Host = ledger.HostID(d.u32("host"))
	into.Boot = [16]byte{}
	copy(into.Boot[:], d.Take("boot", len(into.Boot)))
	at := d.off
	// A record of a later version may be shorter: count on its version byte
	// alone here, d.record checks the rest.
	n := d.Count("records", 1)
	if n > BatchRecordsMax {
		d.fail("records", at, nil, "count %d, at most %d", n, BatchRecordsMax)
	}
	if d.err != nil {
		return
	}
	if cap(into.Records) >= n {
		into.Records = into.Records[:n]
	} else {
		into.Records = make([]ledger.Record, n)
	}
	d.Push("records")
	for i := 0; i < n && d.err == nil; i++ {
		d.At(i)
		d.record(&into.Records[i])
	}
	d.Pop()
	if want := batchVersionOf(into); d.err == nil && version != want {
		d.fail("version", 0, nil, "got %d for records that need %d", version, want)
	}
}
