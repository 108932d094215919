package volume

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"strconv"
	"testing"
	"unicode"

	"lukechampine.com/blake3"

	"github.com/joulecloud/joule/internal/testkit"
)

// withContent returns a stored manifest whose summary has the hash of the given text.
func withContent(t *testing.T, m *Manifest, hashed string) []byte {
	t.Helper()
	plain := testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(bytes.NewReader(m.Encode(false))))))
	own := m.Summary().Content
	other := blake3.New(len(own), nil)
	testkit.Must(io.WriteString(other, hashed))

	var stored bytes.Buffer
	zipped := gzip.NewWriter(&stored)
	testkit.Must(zipped.Write(bytes.Replace(plain, own[:], other.Sum(nil), 1)))
	if err := zipped.Close(); err != nil {
		t.Fatal(err)
	}
	return stored.Bytes()
}

func TestASnapshotOpensWhicheverGoHasWrittenIt(t *testing.T) {
	for _, c := range []struct {
		writer, name, hashed string
		isIntact             bool
	}{
		{"Go 1.26", "é\U0001fae9.png", `"é\U0001fae9.png" "" 420 0`, true},
		{"Go 1.26", "\U0002ebf0", `"\U0002ebf0" "" 420 0`, true},
		{"Go 1.26", "\u20c1 \"1\"", `"\u20c1 \"1\"" "" 420 0`, true},
		{"Go 1.27", "é\U0001fae9.png", "\"é\U0001fae9.png\" \"\" 420 0", true},
		{"a forger", "é\U0001fae9.png", `"é\U0001fae8.png" "" 420 0`, false},
	} {
		m := &Manifest{Entries: []Entry{{Name: c.name, Mode: 0o644}}}
		if _, err := Decode(withContent(t, m, c.hashed+"\n")); (err == nil) != c.isIntact {
			t.Errorf("%+q by %s: got %v", c.name, c.writer, err)
		}
	}
}

// Releases hashed the output of %q, so quoteAs must give the same for the version of Unicode that Go has.
func TestQuoteAsMatchesGo(t *testing.T) {
	for r := rune(0); r <= unicode.MaxRune; r++ {
		if got, want := quoteAs(unicode.Version, string(r)), strconv.Quote(string(r)); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

func TestQuoteAsMatchesGo126(t *testing.T) {
	const want = "43460c814caca9055af7a71b085e6205c04368606859e4e2f15c24e6cee19a0c" // this loop with strconv.Quote, in Go 1.26.8
	all := sha256.New()
	for r := rune(0); r <= unicode.MaxRune; r++ {
		all.Write([]byte(quoteAs(go126Unicode, string(r))))
	}
	if got := hex.EncodeToString(all.Sum(nil)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
