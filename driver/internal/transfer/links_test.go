package transfer

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestR6_LinksInABucket(t *testing.T) {
	inWorld(t, "an object that can't be a link stays a file", func(w *world) {
		objects := map[string]string{"a": "mine", "a.rclonelink": "b", "d.rclonelink": ".", "d/a": "other", "up.rclonelink": "../out", "z.rclonelink": ""}
		for name, text := range objects {
			w.put("data/"+name, []byte(text))
		}
		w.put("data/good.rclonelink", []byte("d/a"))
		w.config.BucketIn = true
		w.ends(batchinit.Loaded, `stay plain files: "a.rclonelink", "d.rclonelink", "up.rclonelink" (4 in all)`)
		objects["good"] = "other"
		for name, text := range objects {
			w.has("in/"+name, []byte(text))
		}
	})
	inWorld(t, "a repeated download keeps a plain file with the suffix", func(w *world) {
		w.put("data/a.rclonelink.joulename", []byte("b"))
		w.put("data/l.rclonelink", []byte("a.rclonelink"))
		run := w.hostd()
		run.reporter = &reporter{run: run}
		run.s3 = newClient(w.t.Context(), run)
		testkit.NoError(w.t, run.download(w.t.Context()), run.download(w.t.Context()))
		w.has("in/l", []byte("b"))
		if len(w.said) > 0 {
			w.t.Errorf("said %q", w.said)
		}
	})
	inWorld(t, "a failed attempt's links are deleted unless they are results", func(w *world) {
		w.config.BucketOut = true
		for _, exit := range []string{"1", "0"} {
			w.newTask()
			w.exitCode = exit
			testkit.NoError(w.t, os.Symlink("step"+exit, w.dir+"/out/last"), os.Symlink("x", w.dir+"/out/"+exit))
			w.write("out/\xff"+exit, nil)
			w.write("out/\xff", nil)
			w.ends(batchinit.Stored, "")
		}
		if w.get("run/%FF.joulename") == nil || w.get("run/%FF1.joulename") != nil {
			w.t.Error("the wrong files with escaped names were deleted")
		}
		if last, stale := w.get("run/last.rclonelink"), w.get("run/1.rclonelink"); string(last) != "step0" || stale != nil {
			w.t.Errorf("the bucket has links to %q and %q", last, stale)
		}
	})
}

func TestR6_ASlowUploadShowsItsProgress(t *testing.T) {
	inWorld(t, "--out", func(w *world) {
		w.config.BucketOut = true
		run := w.hostd()
		run.Request = func(ctx context.Context, verb, argument string, in io.Reader, out io.Writer) error {
			if verb == batchinit.GetPlain {
				<-time.After(time.Minute)
			}
			return w.request(ctx, verb, argument, in, out)
		}
		run.Do(w.t.Context())
		if !strings.Contains(fmt.Sprint(w.said), "uploading --out: 0 MB so far") {
			w.t.Errorf("said %q", w.said)
		}
	})
}
