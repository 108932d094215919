package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

// The real runtime is patched by `make sim` alone, so that other tests pass with any Go release.
func TestAnotherGoReleaseGetsAClearMessage(t *testing.T) {
	fitting := func() fstest.MapFS {
		source := fstest.MapFS{}
		for _, e := range edits {
			if source[e.file] == nil {
				source[e.file] = &fstest.MapFile{}
			}
			source[e.file].Data = append(source[e.file].Data, e.old+"\n"...)
		}
		return source
	}
	files, err := patchRuntime(fitting())
	if err != nil || strings.Count(files["proc.go"], "simSeed") != 3 {
		t.Fatalf("got %q, %v, want three edits of proc.go", files["proc.go"], err)
	}
	for name, change := range map[string]func(fstest.MapFS){
		"a file is gone": func(source fstest.MapFS) { delete(source, "time.go") },
		"a line is gone": func(source fstest.MapFS) { source["time.go"].Data = nil },
		"a line stands twice": func(source fstest.MapFS) {
			source["time.go"].Data = append(source["time.go"].Data, source["time.go"].Data...)
		},
	} {
		source := fitting()
		change(source)
		_, err := patchRuntime(source)
		if err == nil || !strings.Contains(err.Error(), "doesn't fit this Go release") || !strings.Contains(err.Error(), "time.go") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
