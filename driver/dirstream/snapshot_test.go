package dirstream

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/testkit"
)

// rotating replaces a checkpoint while its first file is being sent.
type rotating struct {
	bytes.Buffer
	rotate func()
}

func (r *rotating) Write(p []byte) (int, error) {
	if r.Len() == 0 {
		r.rotate()
	}
	return r.Buffer.Write(p)
}

func TestSnapshotOutlivesItsFiles(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	model := make([]byte, 1<<20)
	_, _ = rand.Read(model) // never fails
	testkit.NoError(t, os.Mkdir(from+"/step-1", 0o755), os.WriteFile(from+"/step-1/model", model, 0o644), os.WriteFile(from+"/step-1/optimizer", []byte("1"), 0o644),
		os.Symlink("step-1", from+"/top"))
	stream := &rotating{rotate: func() {
		testkit.NoError(t, os.RemoveAll(from+"/step-1"), os.Remove(from+"/top"), os.Mkdir(from+"/step-2", 0o755))
	}}
	testkit.NoError(t, PackSnapshot(stream, from))
	got, err := Unpack(stream, to, InnerLinks)
	text, readErr := os.ReadFile(to + "/top/optimizer")
	testkit.NoError(t, err, readErr)
	if string(text) != "1" || len(got.Names) != 4 {
		t.Errorf("got %q in %q", text, got.Names)
	}
}

// The walk calls toSlash for each entry, so the test can rotate the checkpoint between any two of them.
func TestSnapshotIsNeverHalfOfTwoCheckpoints(t *testing.T) {
	defer func() { toSlash = filepath.ToSlash }()
	for moment := range 8 {
		from := t.TempDir()
		testkit.NoError(t, os.Mkdir(from+"/step-10", 0o755), os.WriteFile(from+"/step-10/a", nil, 0o644),
			os.Mkdir(from+"/step-9", 0o755), os.WriteFile(from+"/step-9/a", nil, 0o644), os.WriteFile(from+"/step-9/b", nil, 0o644))
		calls := 0
		toSlash = func(name string) string {
			if calls == moment {
				testkit.NoError(t, os.WriteFile(from+"/step-10/b", nil, 0o644), os.Remove(from+"/step-9/b"))
			}
			calls++
			return name
		}
		var stream bytes.Buffer
		testkit.NoError(t, PackSnapshot(&stream, from))
		got, err := Unpack(&stream, t.TempDir(), InnerLinks)
		if err != nil || !slices.Contains(got.Names, "step-10/b") && !slices.Contains(got.Names, "step-9/b") {
			t.Errorf("rotated at entry %d: got %q, %v, want one whole checkpoint", moment, got.Names, err)
		}
	}
}

// On Linux, a name with a backslash is what Windows makes of a file in a directory.
func TestWindowsPaths(t *testing.T) {
	defer func() { toSlash = filepath.ToSlash }()
	toSlash = func(path string) string { return strings.ReplaceAll(path, `\`, "/") }
	from := t.TempDir()
	testkit.NoError(t, os.WriteFile(from+`/src\a.py`, nil, 0o644), os.WriteFile(from+`/src\.env`, nil, 0o644), os.Symlink(`src\a.py`, from+"/to"))
	var stream bytes.Buffer
	archive := tar.NewWriter(&stream)
	testkit.NoError(t, packDir(archive, from, []string{"src/.env"}), archive.Close())
	var got []string
	for entries := tar.NewReader(&stream); ; {
		h, err := entries.Next()
		if err == io.EOF {
			break
		}
		testkit.NoError(t, err)
		got = append(got, h.Name+">"+h.Linkname)
	}
	if want := []string{"src/a.py>", "to>src/a.py"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for target, inner := range map[string]bool{`a\b`: true, `..\x`: false, `a\..\..\x`: false, `\Windows`: false, `\\server\share`: false} {
		if filetree.IsInner("link", toSlash(target)) != inner {
			t.Errorf("a link to %s: got %v, want %v", target, !inner, inner)
		}
	}
}

func TestPiecesStayInTheirDirectory(t *testing.T) {
	outside, dir := t.TempDir(), t.TempDir()
	testkit.NoError(t, os.Symlink(outside, dir+"/link"))
	for _, name := range []string{"link/x", "../" + filepath.Base(outside) + "/x", outside + "/x"} {
		var stream bytes.Buffer
		testkit.NoError(t, WritePiece(&stream, name, 0, []byte("x")))
		err := UnpackPieces(&stream, dir)
		if left, _ := os.ReadDir(outside); err == nil || len(left) > 0 {
			t.Errorf("%s: got %v, and %v outside", name, err, left)
		}
	}
}
