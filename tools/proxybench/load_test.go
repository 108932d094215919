package proxybench

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// loaded is what users got.
type loaded struct {
	took   []time.Duration
	bytes  int64
	lasted time.Duration
}

const browserHeaders = "Host: " + host + "\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0\r\n" +
	"Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\nAccept-Language: en-US,en;q=0.5\r\nAccept-Encoding: gzip, deflate\r\nCookie: session=0123456789abcdef\r\n"

// The requests that are measured. The POST has no Idempotency-Key, so the gateway may not repeat it.
var (
	getSmall  = []byte("GET / HTTP/1.1\r\n" + browserHeaders + "\r\n")
	getBig    = []byte("GET /big HTTP/1.1\r\n" + browserHeaders + "\r\n")
	postSmall = []byte("POST / HTTP/1.1\r\n" + browserHeaders + "Content-Type: text/plain\r\nContent-Length: 200\r\n\r\n" + strings.Repeat("x", 200))
)

// load has users send a request over and over, each on one connection. It is as
// simple as it can be, so that the processors are left to what is measured.
func load(t *testing.T, addr string, request []byte, users int, long time.Duration) (sum loaded) {
	t.Helper()
	began := time.Now()
	got := make([]loaded, users)
	errs := make([]error, users)
	var wg sync.WaitGroup
	for i := range users {
		wg.Go(func() { errs[i] = got[i].use(addr, request, began.Add(long)) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("%s, %.12s: %v", addr, request, err)
	}
	sum.lasted = time.Since(began)
	for _, g := range got {
		sum.took, sum.bytes = append(sum.took, g.took...), sum.bytes+g.bytes
	}
	return sum
}

func (l *loaded) use(addr string, request []byte, until time.Time) error {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(until.Add(time.Minute))
	r := bufio.NewReaderSize(c, 64<<10)
	for {
		began := time.Now()
		if began.After(until) {
			return nil
		}
		if _, err := c.Write(request); err != nil {
			return err
		}
		n, err := answer(r)
		if err != nil {
			return err
		}
		l.took = append(l.took, time.Since(began))
		l.bytes += n
	}
}

var lengthHeader = []byte("content-length:")

// answer reads one and returns how long it is.
func answer(r *bufio.Reader) (int64, error) {
	length := int64(-1)
	for first := true; ; first = false {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if first && !bytes.HasPrefix(line, []byte("HTTP/1.1 200 ")) {
			return 0, fmt.Errorf("got %q", line)
		}
		if line = bytes.TrimRight(line, "\r\n"); len(line) == 0 {
			break
		}
		if n := len(lengthHeader); len(line) > n && bytes.EqualFold(line[:n], lengthHeader) {
			if length, err = strconv.ParseInt(string(bytes.TrimSpace(line[n:])), 10, 64); err != nil {
				return 0, err
			}
		}
	}
	if length < 0 {
		return 0, errors.New("the answer doesn't say how long it is")
	}
	_, err := io.CopyN(io.Discard, r, length)
	return length, err
}
