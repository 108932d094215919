package schedule

import (
	"bytes"
	"errors"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/settlement/journal"
)

func TestDir(t *testing.T) { testStore(t, Dir{Path: t.TempDir(), Server: "s1"}) }

func TestDirRefusesABareMountPoint(t *testing.T) {
	d := Dir{Path: t.TempDir(), Memory: filepath.Join(t.TempDir(), "memory")}
	mounted := filepath.Join(t.TempDir(), "mounted")
	if err := errors.Join(d.Check(), os.Rename(d.Path, mounted), os.Mkdir(d.Path, 0o700)); err != nil {
		t.Fatal(err)
	}
	err := d.Put(t.Context(), "a", strings.NewReader("a"))
	if names, _ := d.List(t.Context()); err == nil || !strings.Contains(err.Error(), "mount missing") || len(names) > 0 {
		t.Errorf("got %q, %v", names, err)
	}
	if err := errors.Join(os.Remove(d.Path), os.Rename(mounted, d.Path), d.Put(t.Context(), "a", strings.NewReader("a"))); err != nil {
		t.Errorf("with the mount back: %v", err)
	}
	d.Path = t.TempDir()
	if err := d.Put(t.Context(), "a", strings.NewReader("a")); err != nil {
		t.Errorf("in another directory: %v", err)
	}
}

func TestS3(t *testing.T) {
	server := httptest.NewServer(memorys3.New())
	defer server.Close()
	testStore(t, &S3{Endpoint: server.URL, Region: "us-east-1", Bucket: "backups", Prefix: "joule/prod/", AccessKey: "id", SecretKey: func() (string, error) { return "secret", nil }})
}

func testStore(t *testing.T, store Store) {
	ctx, content := t.Context(), bytes.Repeat([]byte("0123456"), firstPartBytes/6) // two parts
	wantNames := func(err error, want ...string) {
		t.Helper()
		if names, listErr := store.List(ctx); err != nil || listErr != nil || !slices.Equal(names, want) {
			t.Fatalf("got %q, %v, %v, want %q", names, err, listErr, want)
		}
	}
	if err := store.Put(ctx, "torn", io.MultiReader(bytes.NewReader(content), iotest.ErrReader(io.ErrUnexpectedEOF))); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a source that fails: got %v", err)
	}
	wantNames(nil)
	wantNames(store.Put(ctx, "whole", bytes.NewReader(content)), "whole")
	r, err := store.Open(ctx, "whole")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); errors.Join(err, r.Close()) != nil || !bytes.Equal(got, content) {
		t.Errorf("got %d bytes, %v, want %d", len(got), err, len(content))
	}
	if r, err = store.(journal.Archive).OpenRange(ctx, "whole", 100, 5); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); errors.Join(err, r.Close()) != nil || string(got) != "23456" {
		t.Errorf("a range: got %.20q, %v", got, err)
	}
	wantNames(store.Delete(ctx, "whole"))
}
