package mapper

import (
	"bufio"
	"bytes"
	"context"
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestAFunctionsLines(t *testing.T) {
	for _, c := range []struct {
		body  string
		check *Check
		want  string
	}{
		{"+a\n+b\n=1\n", nil, "ab|200|1||<nil>"},
		{"+a\n" + `!{"error": "no", "exception": [1]}` + "\n", nil, "a|500|no|[1]|<nil>"},
		{`!{"error": "no"}` + "\n", &Check{}, "|500|no||<nil>"},
		{`!{"exception": "` + strings.Repeat("x", errorBytes) + "\"}\n", nil, "|500|||<nil>"},
		{"+a\n=12", nil, "a|200|||EOF"},
		{"?\n", nil, "|200|||" + errBadLine.Error()},
		{"=1\n", &Check{}, "|200|1||" + errBadLine.Error()},
	} {
		var notes []byte
		s := &sender{Pool: Pool{Check: c.check, Noted: func(note []byte) { notes = append(notes, note...) }}}
		resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {linesType}}, Body: io.NopCloser(strings.NewReader(c.body))}
		var a answer
		err := s.readBody(resp, &input{}, &a)
		if got := fmt.Sprintf("%s|%d|%s|%s|%v", notes, resp.StatusCode, a.body, []byte(a.exception), err); got != c.want {
			t.Errorf("%.40q: got %.80s, want %s", c.body, got, c.want)
		}
	}
}

func TestOnlyPicklesAreSigned(t *testing.T) {
	signer := testkit.Must(NewSigner())
	modulus, _ := new(big.Int).SetString(signer.Public(), 16)
	s := testkit.Must(newSender(Pool{URL: "http://localhost", Signer: signer}, nil))
	for body, isSigned := range map[string]bool{"pickle:AAAA": true, "[[], {}]": false} {
		req := testkit.Must(s.request(t.Context(), &input{body: []byte(body)}))
		signature, digest := testkit.Must(hex.DecodeString(req.Header.Get(signatureHeader))), sha256.Sum256([]byte(body))
		err := rsa.VerifyPKCS1v15(&rsa.PublicKey{N: modulus, E: 65537}, crypto.SHA256, digest[:], signature)
		if (err == nil) != isSigned {
			t.Errorf("%s: %v", body, err)
		}
	}
}

func TestServe(t *testing.T) {
	f, ended := newFixture(t, ""), make(chan struct{})
	f.before = func(w http.ResponseWriter, r *http.Request, body string, _ int) bool {
		if body == "endless" {
			w.Header().Set("Content-Type", linesType)
			_, _ = io.WriteString(w, "+begun\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
			close(ended)
		}
		return false
	}
	gateway := httptest.NewServer(f)
	defer gateway.Close()
	var isOutdated atomic.Bool
	callers := Callers{Listener: testkit.Must(net.Listen("tcp", "127.0.0.1:0")), Key: "key", IsOutdated: isOutdated.Load}
	ctx, cancel := context.WithCancel(t.Context())
	m, served := testkit.Must(f.open()), make(chan error)
	go func() {
		served <- m.Serve(ctx, Pool{URL: gateway.URL, InFlight: 1, TimeLimit: time.Hour, Patience: time.Minute, Noted: func([]byte) {}}, callers)
	}()
	call := func(lines, want string) {
		t.Helper()
		conn := testkit.Must(net.Dial("tcp", callers.Listener.Addr().String()))
		testkit.Must(io.WriteString(conn, lines))
		got, _ := bufio.NewReader(conn).ReadString('\n')
		testkit.NoError(t, conn.Close())
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", lines, got, want)
		}
	}
	call("guess\na\n", "")
	call("key\nendless\n", "+begun")
	<-ended
	call("key\na\n", `"output":"A"`)
	isOutdated.Store(true)
	call("key\na\n", "~")
	cancel()
	if err := <-served; !errors.Is(err, context.Canceled) || f.tries["a"] != 1 {
		t.Errorf("got %v, after the requests %v", err, f.tries)
	}
	testkit.NoError(t, m.Close())
}

func TestLinesThatArriveInPieces(t *testing.T) {
	var got []string
	for in, err := range lines(iotest.OneByteReader(strings.NewReader("ab\r\ncd\ref\n\r\ngh"))) {
		testkit.NoError(t, err)
		got = append(got, fmt.Sprint(in.line, string(in.body)))
	}
	if !slices.Equal(got, []string{"1ab", "2cd", "3ef", "5gh"}) {
		t.Errorf("got %q", got)
	}
}

// BenchmarkLongLine should have the same rate for both sizes.
func BenchmarkLongLine(b *testing.B) {
	for _, mib := range []int{4, 40} {
		b.Run(fmt.Sprint(mib, "MiB"), func(b *testing.B) {
			line := bytes.Repeat([]byte("x"), mib<<20)
			b.SetBytes(int64(len(line)))
			for b.Loop() {
				var pieces []io.Reader
				for piece := range slices.Chunk(line, 64<<10) {
					pieces = append(pieces, bytes.NewReader(piece))
				}
				for _, err := range lines(io.MultiReader(pieces...)) {
					testkit.NoError(b, err)
				}
			}
		})
	}
}
