package wire

import (
	"encoding/binary"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

const commandBatchVersion = 1

// commandBatchHead is what stands before a batch's envelopes: version and time.
const commandBatchHead = 1 + 8

// CommandBatch is one entry of the Raft log: commands and the time that the
// leader stamped on them.
type CommandBatch struct {
	Time      ledger.Time
	Envelopes []ledger.Envelope

	reader *fieldReader // of a decoding, for the next one
}

// AppendCommandBatch appends the batch's bytes. A nil command is the caller's
// fault and panics.
func AppendCommandBatch(dst []byte, b *CommandBatch) []byte {
	dst = slices.Grow(dst, commandBatchSize(b))
	dst = append(dst, commandBatchVersion)
	dst = appendI64(dst, int64(b.Time))
	return appendEnvelopes(dst, b.Envelopes)
}

// commandBatchSize is the size of a batch's usage batches, and room for its
// other commands.
func commandBatchSize(b *CommandBatch) int {
	n := commandBatchHead + 4
	for i := range b.Envelopes {
		n += 128
		switch c := b.Envelopes[i].Command.(type) {
		case *ledger.UsageBatch:
			n += BatchSize(len(c.Records))
		case *SignedBatch:
			n += len(c.Batch)
		}
	}
	return n
}

// DecodeCommandBatch is the inverse of AppendCommandBatch. It reuses the memory
// of into: its Envelopes, and the usage batches that it finds among them, so
// nothing of an earlier decoding into the same value may still be in use. After
// an error into is unspecified. An unknown version or command kind is
// ErrUnknownVersion.
func DecodeCommandBatch(b []byte, into *CommandBatch) error {
	d := decoder{what: "command batch", b: b, reader: into.reader}
	if d.reader != nil {
		d.reader.from, d.reader.texts = 0, ""
	}
	d.version("version", commandBatchVersion)
	into.Time = ledger.Time(d.i64("time"))
	into.Envelopes = d.envelopes(into.Envelopes)
	if into.reader = d.reader; d.reader != nil {
		d.reader.b = nil // it is the caller's
	}
	return d.end()
}

// envelopeSizeMin is the least an envelope can take: a key and a kind.
const envelopeSizeMin = 4 + 2

func appendEnvelopes(dst []byte, envs []ledger.Envelope) []byte {
	dst = appendU32(dst, uint32(len(envs)))
	for i := range envs {
		dst = appendStr(dst, envs[i].Key)
		dst = AppendCommand(dst, envs[i].Command)
	}
	return dst
}

func (d *decoder) envelopes(reuse []ledger.Envelope) []ledger.Envelope {
	n := d.Count("envelopes", envelopeSizeMin)
	envs := reuse[:0]
	if cap(envs) < n {
		envs = append(make([]ledger.Envelope, 0, n), reuse[:cap(reuse)]...)[:0]
	}
	d.Push("envelopes")
	for i := 0; i < n && d.err == nil; i++ {
		d.At(i)
		envs = envs[:i+1]
		old, _ := envs[i].Command.(*ledger.UsageBatch)
		envs[i].Key = d.Text("key")
		envs[i].Command = d.command(old)
	}
	d.Pop()
	return envs
}

// AppendCommand appends a command's kind and the fields that it lists.
func AppendCommand(dst []byte, cmd ledger.Command) []byte {
	dst = appendU16(dst, uint16(cmd.Kind()))
	switch c := cmd.(type) {
	case *ledger.UsageBatch:
		start := len(dst)
		dst = AppendBatch(appendU32(dst, 0), c.Host, c.Boot, c.Records)
		binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
		return append(dst, c.Signature[:]...)
	case *SignedBatch:
		dst = appendU32(dst, uint32(len(c.Batch)))
		dst = append(dst, c.Batch...)
		return append(dst, c.Signature[:]...)
	}
	return appendFields(dst, cmd)
}

// DecodeCommand is the inverse of AppendCommand.
func DecodeCommand(b []byte) (ledger.Command, error) {
	d := decoder{what: "command", b: b}
	cmd := d.command(nil)
	return cmd, d.end()
}

// command decodes one command; old, if not nil, is reused for a usage batch.
func (d *decoder) command(old *ledger.UsageBatch) ledger.Command {
	at := d.off
	kind := ledger.CommandKind(d.u16("kind"))
	if d.err != nil {
		return nil
	}
	if kind.OfUsage() {
		if old == nil {
			old = new(ledger.UsageBatch)
		}
		d.signedBatch(old)
		if d.err == nil && old.Kind() != kind {
			d.fail("kind", at, nil, "got %d for a batch of kind %d", kind, old.Kind())
		}
		return old
	}
	cmd := ledger.NewCommand(kind)
	if cmd == nil {
		d.fail("kind", at, ErrUnknownVersion, "got %d", kind)
		return nil
	}
	d.read(cmd)
	return cmd
}

// signedBatch decodes a batch, carried whole as its host signed it, and the
// signature.
func (d *decoder) signedBatch(into *ledger.UsageBatch) {
	n := d.Count("batch", 1)
	sub := decoder{what: d.what, path: d.path, deep: d.deep, base: d.base + d.off}
	sub.b = d.Take("batch", n)
	sub.err = d.err
	sub.Push("batch")
	sub.batch(into)
	if err := sub.end(); err != nil {
		d.err = err
	}
	into.Signature = [64]byte{}
	copy(into.Signature[:], d.Take("signature", len(into.Signature)))
}
