package transfer

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/testkit"
)

// The command's end cancels a save. If its upload stayed open, a delayed request could complete it after the last save.
func TestR1_TheNextSaveAbortsACancelledUpload(t *testing.T) {
	for _, archive := range []object{ownCheckpoint, {bucket.SavedOut, batchinit.SlotA}} {
		for step, method := range map[string]string{"a part": http.MethodPut, "the completion": http.MethodPost} {
			inWorld(t, step+" of "+archive.area, func(w *world) {
				ctx, cancel := context.WithCancel(w.t.Context())
				defer cancel()
				var cancelled, aborted []string
				w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
					id := r.URL.Query().Get("uploadId")
					if r.Method == method && id != "" && ctx.Err() == nil {
						cancelled = append(cancelled, r.URL.Path, id)
						cancel()
						return nil, ctx.Err()
					}
					if r.Method == http.MethodDelete {
						aborted = append(aborted, r.URL.Path, id)
					}
					return next(), nil
				}
				run := w.hostd()
				run.reporter = &reporter{run: run}
				run.s3 = newClient(w.t.Context(), run)
				err := run.uploadArchive(ctx, archive, strings.NewReader("old"))
				testkit.NoError(w.t, run.uploadArchive(w.t.Context(), ownCheckpoint, strings.NewReader("new")))
				if err == nil || !slices.Equal(aborted, cancelled) {
					w.t.Errorf("got %v and aborted %q, want %q", err, aborted, cancelled)
				}
			})
		}
	}
}
