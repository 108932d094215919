package batchinit

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// A copy is /checkpoint and /out as they were at one moment, in one archive each. The receiver has two slots for
// /out's archive, and the comment of the checkpoint's archive names the slot that belongs to it. A new pair goes
// to the other slot first, so a transfer that breaks off leaves the previous pair whole.

// The directories of a copy.
const (
	CheckpointDir = "/checkpoint"
	OutDir        = "/out"
)

// The slots.
const (
	SlotA = "out-a"
	SlotB = "out-b"
)

// Copy describes the copy that a receiver has.
type Copy struct {
	Checkpoint string `json:"checkpoint"`     // its fingerprint
	Out        string `json:"out,omitempty"`  // its fingerprint
	Slot       string `json:"slot,omitempty"` // "": this task has sent no /out that belongs to the checkpoint
}

// SaveRequest is the argument of Save.
type SaveRequest struct {
	Have    Copy `json:"have"`
	WithOut bool `json:"with_out"`
	// The receiver fetches the results next, or has fetched them. A successful command's last checkpoint must follow
	// its results, or a successor would find its work done and its results gone.
	ResultsNext, ResultsFetched bool
	// FinishedRun names the run, if it has succeeded and delivered its results. It follows the slot in the comment of
	// the checkpoint's archive, after a blank, so that no other run restores this /out.
	FinishedRun string `json:"finished_run,omitempty"`
}

// SaveAnswer is the first line of Save's output. The archives follow it, /out's first.
type SaveAnswer struct {
	Copy          Copy   `json:"copy"` // what the receiver has once it has stored the archives
	HasOut        bool   `json:"has_out"`
	HasCheckpoint bool   `json:"has_checkpoint"`
	Postponed     bool   `json:"postponed"` // ask again after the results
	Skipped       string `json:"skipped"`   // why the files aren't fit for a copy now
}

// Receiver fetches copies from a task's init, and stores them.
type Receiver struct {
	// Read makes a request, and passes its output to consume.
	Read            func(ctx context.Context, verb, argument string, consume func(io.Reader) error) error
	StoreOut        func(slot string, archive io.Reader) error
	StoreCheckpoint func(archive io.Reader) error
}

// Save fetches what has changed. The task can replace the answer, so its size is bounded.
func (r Receiver) Save(ctx context.Context, request SaveRequest) (answer SaveAnswer, _ error) {
	argument, err := json.Marshal(request)
	if err != nil {
		return answer, err
	}
	err = r.Read(ctx, Save, string(argument), func(output io.Reader) (err error) {
		answer, err = r.Receive(output)
		return err
	})
	if IsUnknownRequest(err) {
		return r.saveFromOlderInit(ctx, request.Have)
	}
	return answer, err
}

// Receive stores the archives in the output of a request.
func (r Receiver) Receive(output io.Reader) (answer SaveAnswer, _ error) {
	stream := bufio.NewReader(output)
	line, err := stream.ReadSlice('\n')
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(line, &answer); err != nil {
		return answer, err
	}
	if answer.HasOut {
		if err := readFramed(stream, func(archive io.Reader) error { return r.StoreOut(answer.Copy.Slot, archive) }); err != nil {
			return answer, err
		}
	}
	if answer.HasCheckpoint {
		return answer, readFramed(stream, r.StoreCheckpoint)
	}
	return answer, nil
}

// IsUnknownRequest reports whether an init is too old for a verb. Those inits have no exit code for that.
func IsUnknownRequest(err error) bool {
	return err != nil && strings.Contains(err.Error(), "joule-init: unknown request")
}

// saveFromOlderInit fetches the checkpoint alone, from a task that release 0.5 or an earlier one has started.
func (r Receiver) saveFromOlderInit(ctx context.Context, have Copy) (answer SaveAnswer, _ error) {
	err := r.Read(ctx, Fingerprint, CheckpointDir, func(output io.Reader) error {
		const fingerprintMax = 128
		text, err := io.ReadAll(io.LimitReader(output, fingerprintMax))
		answer.Copy.Checkpoint = string(text)
		return err
	})
	if err != nil || answer.Copy.Checkpoint == have.Checkpoint {
		return answer, err
	}
	answer.HasCheckpoint = true
	return answer, r.Read(ctx, Get, CheckpointDir, r.StoreCheckpoint)
}

// An archive is sent in frames, each after its length. An empty frame ends it.

type frameWriter struct{ to io.Writer }

func (w frameWriter) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := binary.Write(w.to, binary.BigEndian, uint32(len(p))); err != nil {
		return 0, err
	}
	return w.to.Write(p)
}

func (w frameWriter) end() error { return binary.Write(w.to, binary.BigEndian, uint32(0)) }

type frameReader struct {
	from  io.Reader
	left  uint32
	ended bool
}

func (r *frameReader) Read(p []byte) (int, error) {
	if r.left == 0 && !r.ended {
		if err := binary.Read(r.from, binary.BigEndian, &r.left); err != nil {
			return 0, brokenOff(err)
		}
		r.ended = r.left == 0
	}
	if r.ended {
		return 0, io.EOF
	}
	n, err := r.from.Read(p[:min(int64(len(p)), int64(r.left))])
	r.left -= uint32(n)
	return n, brokenOff(err)
}

func brokenOff(err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("the archive broke off: %w", io.ErrUnexpectedEOF)
	}
	return err
}

// readFramed passes one archive to store, and then reads its empty frame.
func readFramed(from io.Reader, store func(io.Reader) error) error {
	archive := &frameReader{from: from}
	if err := store(archive); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, archive, 1)
	if errors.Is(err, io.EOF) {
		return nil
	}
	return errors.Join(errors.New("data follows the archive's end"), err)
}
