package batch

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestEachReportOfADownloadIsPrintedOnce(t *testing.T) {
	f := &follower{stderr: &spool{ctx: t.Context(), chunks: make(chan chunk, 100)}}
	state := &api.TaskState{}
	a := &api.AllocationListStub{NodeName: "gpu-17", TaskStates: map[string]*api.TaskState{taskName: state}}
	for _, text := range []string{"the image: 1.0 MiB of 9.0 MiB", "the image: 5.0 MiB of 9.0 MiB", "the model m: 0.0 MiB of 2.0 MiB"} {
		message := hostapi.EventDownload.Text(text)
		state.Events = append(state.Events, &api.TaskEvent{DisplayMessage: message, Details: map[string]string{hostapi.EventCodeKey: string(hostapi.CodeOf(message))}})
		f.printDownload(a)
		f.printDownload(a)
		if n := len(f.stderr.chunks); n != 1 {
			t.Fatalf("%s: got %d lines", text, n)
		}
		if got, want := string((<-f.stderr.chunks).data), "gpu-17: Downloading "+text+"\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestR6_ASlowFetchShowsItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &follower{submission: &submission{spec: &Spec{Out: t.TempDir()}}, stderr: &spool{ctx: t.Context(), chunks: make(chan chunk, 100)}}
		archive, w := io.Pipe()
		time.AfterFunc(time.Minute, func() { w.CloseWithError(dirstream.Pack(w, t.TempDir())) })
		f.local = &localdirs.Record{}
		_, _, err := (&attempt{follower: f}).unpackOut(archive)
		testkit.NoError(t, err)
		if !strings.Contains(f.lastStatus, "fetching --out: 0 MB so far") {
			t.Errorf("got %q", f.lastStatus)
		}
	})
}
