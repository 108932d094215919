package tunnel

import (
	"encoding/binary"
	"fmt"
	"io"
)

// Header says what a gateway opens a stream for.
type Header struct {
	Lease uint64
	Epoch uint32
	// Raw: the stream carries one whole TCP connection, so each direction ends by itself.
	Raw bool
	// Caller is the namespace of the task that uses a private name; "": a user from outside.
	Caller string
}

// A stream's header is the length of the rest and then lease and epoch, big-endian. A raw
// stream's goes on with the length of its caller, and that. What later versions add comes after
// them, and is skipped by those that don't know it.
const (
	headerBytes = 8 + 4
	markRaw     = 0xA1 // before the caller's length
)

func writeHeader(w io.Writer, h Header) error {
	b := binary.BigEndian.AppendUint64(make([]byte, 1, 1+headerBytes), h.Lease)
	b = binary.BigEndian.AppendUint32(b, h.Epoch)
	if h.Raw {
		b = append(append(b, markRaw, byte(len(h.Caller))), h.Caller...)
	}
	return writeCounted(w, b)
}

func readHeader(r io.Reader) (h Header, _ error) {
	b, err := readCounted(r, headerBytes)
	if err != nil {
		return h, err
	}
	h.Lease, h.Epoch = binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])
	if h.Lease == 0 || h.Epoch == 0 {
		return h, fmt.Errorf("want a lease and an epoch, got %d and %d", h.Lease, h.Epoch)
	}
	b = b[headerBytes:]
	if len(b) >= 2 && b[0] == markRaw {
		if int(b[1]) > len(b[2:]) {
			return h, fmt.Errorf("want a caller of %d bytes, got %d", b[1], len(b[2:]))
		}
		h.Raw, h.Caller = true, string(b[2:][:b[1]])
	}
	return h, nil
}

// writeCounted writes b, whose first byte it sets to the length of the rest.
func writeCounted(w io.Writer, b []byte) error {
	if len(b) > 1+messageMax {
		return fmt.Errorf("a header has at most %d bytes, got %d", messageMax, len(b)-1)
	}
	b[0] = byte(len(b) - 1)
	_, err := w.Write(b)
	return err
}

func readCounted(r io.Reader, least byte) ([]byte, error) {
	b := make([]byte, messageMax)
	if _, err := io.ReadFull(r, b[:1]); err != nil {
		return nil, err
	}
	if b[0] < least {
		return nil, fmt.Errorf("want at least %d bytes, got %d", least, b[0])
	}
	n, err := io.ReadFull(r, b[:b[0]])
	return b[:n], err
}
