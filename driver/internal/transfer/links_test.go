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
	inWorld(t, "a failed attempt's links are deleted unless they are results", func(w *world) {
		w.config.BucketOut = true
		for _, exit := range []string{"1", "0"} {
			w.newTask()
			w.exitCode = exit
			testkit.NoError(w.t, os.Symlink("step"+exit, w.dir+"/out/last"), os.Symlink("x", w.dir+"/out/"+exit))
			w.ends(batchinit.Stored, "")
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
