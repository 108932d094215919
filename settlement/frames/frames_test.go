package frames

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestEverySizeByteByByte(t *testing.T) {
	var wire bytes.Buffer
	c := New(struct {
		io.Reader
		io.Writer
	}{iotest.OneByteReader(&wire), &wire})
	for n := range 2 * bufferBytes {
		sent, got := &joulev1.Hello{Host: strings.Repeat("h", n)}, &joulev1.Hello{}
		if err := errors.Join(c.Write(sent), c.Read(got, 1<<20)); err != nil || !proto.Equal(sent, got) {
			t.Fatalf("%d bytes: got %v, %v", n, got, err)
		}
	}
}

var broken = map[string]error{"": io.EOF, "\x00\x00\x00\x05ab": io.ErrUnexpectedEOF, "\x00\x00\x03\x00ab": io.ErrUnexpectedEOF,
	"\xff\xff\xff\xff": ErrMalformed, "GET / HTTP/1.1": ErrMalformed, "\x00\x00\x00\x01\xff": ErrMalformed}

func FuzzRead(f *testing.F) {
	for input := range broken {
		f.Add(input)
	}
	f.Fuzz(func(t *testing.T, input string) {
		err := New(bytes.NewBufferString(input)).Read(&joulev1.SessionUp{}, 1000)
		if want, known := broken[input]; known && !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	})
}
