package gateway

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Whatever tries read of a body, and however it comes, each next one reads it from its
// beginning, or hears that it can't.
func TestKeptBody(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const most = 1000
		text := make([]byte, rapid.IntRange(0, 3*most).Draw(t, "length"))
		for i := range text {
			text[i] = byte(rand.Uint32())
		}
		l := Limits{KeptBytes: int64(rapid.IntRange(0, 2*most).Draw(t, "budget"))}
		owner := &customer{limits: &l}
		b := newReplayBody(&pieces{text, rapid.IntRange(1, most).Draw(t, "piece")}, owner, most)
		read := 0
		for range rapid.IntRange(0, 4).Draw(t, "tries") {
			whole := b.replayable()
			r := b.newReader()
			n := rapid.IntRange(0, len(text)).Draw(t, "sent")
			got := make([]byte, n)
			_, err := io.ReadFull(r, got)
			if whole && (err != nil || !bytes.Equal(got, text[:n])) {
				t.Fatalf("a try that may read %d bytes got %v", n, err)
			}
			if !whole && n > 0 && !errors.Is(err, errBodyGone) {
				t.Fatalf("after %d bytes were read of a body that isn't kept: got %v", read, err)
			}
			if whole && n <= int(min(most, l.KeptBytes)) && read <= n && b.read <= int(min(most, l.KeptBytes)) && !b.replayable() {
				t.Fatalf("%d bytes aren't kept", n)
			}
			read = max(read, n)
		}
		if b.replayable() {
			r := b.newReader()
			b.commit()
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, text) {
				t.Fatalf("the last try: got %d bytes and %v, want %d", len(got), err, len(text))
			}
		}
		b.drop()
		if owner.kept != 0 {
			t.Fatalf("%d bytes are still kept", owner.kept)
		}
	})
}

// pieces is a reader of so many bytes at a time.
type pieces struct {
	left []byte
	most int
}

func (p *pieces) Read(b []byte) (int, error) {
	if len(p.left) == 0 {
		return 0, io.EOF
	}
	n := copy(b[:min(len(b), p.most)], p.left)
	p.left = p.left[n:]
	return n, nil
}

// A try that is over doesn't wait for the client, and the next one has what came for it.
func TestBodyOfSlowClient(t *testing.T) {
	r, w := io.Pipe()
	l := DefaultLimits()
	b := newReplayBody(r, &customer{limits: &l}, l.KeepBytes)
	first := b.newReader()
	ended := make(chan error)
	go func() {
		_, err := first.Read(make([]byte, 10))
		ended <- err
	}()
	time.Sleep(10 * time.Millisecond)
	_ = first.Close()
	if err := <-ended; !errors.Is(err, errAttemptOver) {
		t.Errorf("got %v", err)
	}
	second := b.newReader()
	go func() { _, _ = io.Copy(w, strings.NewReader("hello")); _ = w.Close() }()
	if got, err := io.ReadAll(second); err != nil || string(got) != "hello" {
		t.Errorf("got %q, %v", got, err)
	}
}
