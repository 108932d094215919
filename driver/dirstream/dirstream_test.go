package dirstream

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestOnlyAWholeStreamChangesTheDirectory(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	var stream bytes.Buffer
	testkit.NoError(t, os.MkdirAll(from+"/d/empty", 0o755), os.WriteFile(from+"/d/\xff x", []byte("new"), 0o755), os.Symlink("d/\xff x", from+"/latest"),
		os.WriteFile(to+"/latest", []byte("old"), 0o644), Pack(&stream, from))
	for n := range stream.Len() {
		_, err := Unpack(bytes.NewReader(stream.Bytes()[:n]), to, InnerLinks)
		text, _ := os.ReadFile(to + "/latest")
		if left, _ := os.ReadDir(to); err == nil || len(left) != 1 || string(text) != "old" {
			t.Fatalf("%d of %d bytes: got %v, %v, %q", n, stream.Len(), err, left, text)
		}
	}
	got, err := Unpack(&stream, to, InnerLinks)
	text, readErr := os.ReadFile(to + "/latest")
	info, statErr := os.Stat(to + "/latest")
	testkit.NoError(t, err, readErr, statErr)
	if string(text) != "new" || info.Mode()&0o100 == 0 || len(got.Names) != 4 {
		t.Errorf("got %q, %v, %v", text, info.Mode(), got)
	}
}

func TestNothingLeavesTheDirectory(t *testing.T) {
	outside := t.TempDir()
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}
	}
	for name, entries := range map[string][]tar.Header{
		"dots":            {{Name: "../../" + filepath.Base(outside) + "/x"}},
		"absolute":        {{Name: outside + "/x"}},
		"through a link":  {link("l", outside), {Name: "l/x"}},
		"chain of links":  {link("a", "."), link("b", "a/..")},
		"the user's link": {{Name: "mine", Typeflag: tar.TypeDir}, {Name: "mine/x"}},
		"hard link":       {{Name: "h", Typeflag: tar.TypeLink, Linkname: outside}},
		"pipe":            {{Name: "p", Typeflag: tar.TypeFifo}},
		"too large":       {{Name: "big", Size: MaxBytes + 1}},
	} {
		var stream bytes.Buffer
		zipped := gzip.NewWriter(&stream)
		archive := tar.NewWriter(zipped)
		for _, h := range entries {
			testkit.NoError(t, archive.WriteHeader(&h))
		}
		dir := t.TempDir()
		testkit.NoError(t, zipped.Close(), os.Symlink(outside, dir+"/mine"))
		got, err := Unpack(&stream, dir, InnerLinks)
		if left, _ := os.ReadDir(outside); len(left) > 0 || err == nil && len(got.Refused) == 0 || errors.Is(err, ErrTooLarge) != (name == "too large") {
			t.Errorf("%s: got %v, %v, and %v outside", name, got, err, left)
		}
	}
}
