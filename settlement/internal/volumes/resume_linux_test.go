package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// interrupting returns a context that ends, as with Ctrl-C, once a volume has moved its first pack.
func (w *world) interrupting(v *remote.Volume) context.Context {
	ctx, cancel := context.WithCancel(w.t.Context())
	v.Moved = func(int) { cancel() }
	return ctx
}

func TestAnInterruptedPutGoesOn(t *testing.T) {
	testkit.Slow(t)
	const size = 10 * mib
	content := files{"a": noise(1, size)}
	for name, meanwhile := range map[string]func(w *world, log string){
		"resumes":                        func(w *world, _ string) { w.cleanUpAfter(uploadIdleMax / 2) },
		"resumes through another server": func(w *world, _ string) { w.Store = w.newServer() },
		"expired":                        func(w *world, _ string) { w.cleanUpAfter(2 * uploadIdleMax) },
		"overtaken":                      func(w *world, _ string) { w.put("data", files{"b": "1"}) },
		"still running": func(w *world, log string) {
			held := testkit.Must(volume.OpenLocked(log, os.O_RDONLY))
			w.t.Cleanup(func() { _ = held.Close() })
		},
	} {
		inVirtualTime(t, func(w *world) {
			dir, log := w.dirWith(content), w.t.TempDir()+"/sent"
			first, second := w.as(acme, nil, "data"), w.as(acme, nil, "data")
			first.ResumeFile, second.ResumeFile = log, log
			w.refuses(first.Put(w.interrupting(first), &volume.Copy{Dir: dir}), "canceled")
			synctest.Wait() // a request of the interrupted put may still be at the server
			meanwhile(w, log)
			w.sent.Store(0)
			testkit.NoError(w.t, second.Put(w.t.Context(), &volume.Copy{Dir: dir}))
			if sent := w.sent.Load(); (sent < size/2) != strings.HasPrefix(name, "resumes") {
				w.t.Errorf("%s: it has sent %d of %d bytes", name, sent, size)
			}
			w.cleanUpAfter(2 * uploadIdleMax)
			w.has("data", 0, content)
		})
	}
}

func TestARefusedPutIsNotKeptForAResume(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		v, dir := w.as(acme, nil, "data"), w.dirWith(files{"a": noise(1, 10*mib)})
		v.ResumeFile = w.t.TempDir() + "/sent"
		w.refuses(v.Put(w.interrupting(v), &volume.Copy{Dir: dir}), "canceled")
		counted, _ := w.used()
		w.quota = counted + objectBytesMin
		w.refuses(v.Put(w.t.Context(), &volume.Copy{Dir: dir}), "quota")
		w.cleanUpAfter(lateUploadMax + time.Second) // an open upload would count for an hour
		if _, real := w.used(); real > 0 {
			w.t.Errorf("%d bytes still fill the quota", real)
		}
	})
}

func TestAnInterruptedGetGoesOn(t *testing.T) {
	const size = 10 * mib
	w := inRealTime(t)
	content := files{"a": noise(1, size), "mine": "1"}
	v, dir := w.as(acme, nil, "data"), w.dirWith(files{"mine": "1"})
	v.Head = w.put("data", files{"a": content["a"]})
	testkit.NoError(t, os.Symlink(".", dir+"/"+filetree.StagePrefix+"get")) // the user's files are no stage
	_, err := v.Get(w.interrupting(v), &volume.Copy{Dir: dir, Resumes: true})
	w.refuses(err, "canceled")
	staged := testkit.Must(filepath.Glob(dir + "/" + filetree.StagePrefix + "get/*/0"))[0]
	testkit.WriteFile(t, staged, "damage"+string(testkit.Must(os.ReadFile(staged))[6:]))
	w.received.Store(0)
	testkit.Must(v.Get(t.Context(), &volume.Copy{Dir: dir, Resumes: true}))
	w.dirHas(dir, content)
	if received, left := w.received.Load(), testkit.Must(os.ReadDir(dir)); received > size/2 || len(left) != len(content) {
		t.Errorf("it has fetched %d of %d bytes, and left %v", received, size, left)
	}
}

func TestAPutGoesOnAfterAnOutageOfTheServers(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		content := files{"a": noise(1, 10*mib)}
		dir, log, outage := w.dirWith(content), w.t.TempDir()+"/sent", errors.New("no server answers")
		for _, failing := range []joulev1.VolumeAction{joulev1.VolumeAction_VOLUME_ACTION_COMMIT, joulev1.VolumeAction_VOLUME_ACTION_SIGN, 0} {
			v := w.as(acme, nil, "data")
			v.ResumeFile, v.IsOutage = log, func(err error) bool { return errors.Is(err, outage) }
			step := v.Step
			v.Step = func(ctx context.Context, s *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
				if s.Action == failing {
					return nil, outage
				}
				return step(ctx, s)
			}
			if err := v.Put(w.t.Context(), &volume.Copy{Dir: dir}); (err != nil) != (failing != 0) {
				w.t.Errorf("%v: got %v", failing, err)
			}
		}
		w.has("data", 0, content)
		if sent := w.sent.Load(); sent > 15*mib {
			w.t.Errorf("it has sent %d bytes for 10 MiB", sent)
		}
	})
}

func TestAResumeAtAFullQuotaStrandsNoUpload(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		v, dir := w.as(acme, nil, "data"), w.dirWith(files{"a": noise(1, 10*mib)})
		v.ResumeFile = w.t.TempDir() + "/sent"
		w.refuses(v.Put(w.interrupting(v), &volume.Copy{Dir: dir}), "canceled")
		w.quota, _ = w.used()
		task := w.as(acme, w.task("attic", "work:/w"), "work")
		_, err := sign(w.t.Context(), task, putObject, volume.Object{Upload: w.begin(task), Size: 12 * mib}.String())
		w.refuses(err, "`joule volume remove`") // nothing is being deleted, so waiting wouldn't help
		w.refuses(v.Put(w.t.Context(), &volume.Copy{Dir: dir}), "quota")
		w.cleanUpAfter(lateUploadMax + time.Second)
		if counted, _ := w.used(); counted > 0 {
			w.t.Errorf("%d bytes still fill the quota", counted)
		}
	})
}

func TestARefusedCommitEndsItsUpload(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		w.quota = mib
		zeros := w.dirWith(files{"a": string(make([]byte, 2*mib))})
		w.refuses(w.as(acme, nil, "data").Put(w.t.Context(), &volume.Copy{Dir: zeros}), "more than the quota")
		w.cleanUpAfter(lateUploadMax + time.Second)
		if counted, _ := w.used(); counted > 0 {
			w.t.Errorf("%d bytes still fill the quota", counted)
		}
	})
}
