package transfer

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/batchinit"

	"github.com/joulecloud/joule/internal/filetree"
)

func TestR6_EachNameHasItsOwnKey(t *testing.T) {
	var check func(name string, more int)
	check = func(name string, more int) {
		key, fits := keyOf(name, "")
		if nameOf(key) != name || strings.HasSuffix(key, filetree.LinkSuffix) || notInXML.MatchString(key) {
			t.Fatalf("%q has the key %q, which gives %q", name, key, nameOf(key))
		}
		if isName := name != "" && name != "." && name != ".."; fits != isName {
			t.Fatalf("%q fits: %v", name, fits)
		}
		if got := nameOf(name); fits && (!filepath.IsLocal(got) || got == "." || strings.ContainsAny(got, "/\x00")) {
			t.Fatalf("a user's key %q gives %q", name, got)
		}
		for _, text := range []string{".", " ", `\`, "%", "%2F", "%00", "FF", "\xff", "\x01", "ü", escapedSuffix, filetree.LinkSuffix} {
			if more > 0 {
				check(name+text, more-1)
			}
		}
	}
	check("", 4)
}

func TestR6_TwoKeysOfOneFileAreRefused(t *testing.T) {
	for plain, escaped := range map[string]string{`a\b`: "a%5Cb.joulename", `a\b/c`: "a%5Cb.joulename/c", "a.rclonelink": "a.rclonelink.joulename"} {
		inWorld(t, escaped, func(w *world) {
			w.put("data/"+plain, []byte("old"))
			w.put("data/"+escaped, []byte("new"))
			w.config.BucketIn = true
			w.ends(batchinit.Failed, "delete one of them")
		})
	}
}

func TestAHugeNameIsRefusedBeforeItIsEscaped(t *testing.T) {
	name := strings.Repeat("a.rclonelink"+strings.Repeat(escapedSuffix, 20)+"/", 100) + "a"
	if key, fits := keyOf(name, ""); fits || key != "" {
		t.Errorf("got a key of %d bytes", len(key))
	}
}
