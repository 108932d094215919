package transfer

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// world is a bucket, the servers' signer, and a task's init in a directory. Its time is virtual.
type world struct {
	endedFirst atomic.Bool
	t          *testing.T
	s3         http.Handler
	key        bucket.Key
	grant      bucket.Grant
	config     batchinit.Config
	dir        string
	exitCode   string
	runID      string
	fetched    bool   // the client gets the results
	command    func() // runs when the files are loaded; nil: it runs until the test sets ended
	// fault may answer a request in the bucket's place. next asks the bucket.
	fault func(r *http.Request, next func() *http.Response) (*http.Response, error)

	ended, stopping, started atomic.Bool
	sent, received           atomic.Int64
	report                   atomic.Pointer[joulev1.RunFiles]

	mu   sync.Mutex
	said []string // the lines and the last control message
}

func inWorld(t *testing.T, name string, test func(*world)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			areas, err := bucket.AreasOf(map[string]string{"joule_bucket_in": "s3://lab/data", "joule_bucket_out": "s3://lab/run", "joule_bucket_checkpoint": "s3://lab/run/ckpt"})
			testkit.NoError(t, err)
			w := &world{t: t, s3: memorys3.New(), command: func() {}, exitCode: "3",
				key: bucket.Key{Endpoint: "http://s3.test", Region: "r", ID: "id", Secret: "secret"}, grant: bucket.Grant{Areas: areas}}
			w.newTask()
			test(w)
			synctest.Wait() // a request still writes to the task's directory after its answer
		})
	})
}

// newTask replaces the task by one of a later lease.
func (w *world) newTask() {
	time.Sleep(time.Second)
	w.dir, w.said = w.t.TempDir(), nil
	w.grant.OwnCheckpoint = bucket.CheckpointName(time.Now(), 1)
	w.ended.Store(false)
	w.started.Store(false)
	testkit.NoError(w.t, os.Mkdir(w.dir+"/in", 0o755), os.Mkdir(w.dir+"/out", 0o755), os.Mkdir(w.dir+"/checkpoint", 0o755))
}

func (w *world) ask(r *http.Request) *http.Response {
	answer := httptest.NewRecorder()
	r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
	if r.Body == nil {
		r.Body = http.NoBody
	}
	w.s3.ServeHTTP(answer, r)
	return answer.Result()
}

// RoundTrip takes a second, so that transfers record their progress.
func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	time.Sleep(time.Second)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	next := func() *http.Response {
		resp := w.ask(r)
		w.sent.Add(r.ContentLength)
		w.received.Add(max(resp.ContentLength, 0))
		return resp
	}
	if w.fault != nil {
		return w.fault(r, next)
	}
	return next(), nil
}

func (w *world) put(key string, data []byte) {
	w.ask(httptest.NewRequest(http.MethodPut, w.key.Presign(bucket.Request{Bucket: "lab", Object: key}, time.Now()), bytes.NewReader(data)))
}

func (w *world) remove(key string) {
	w.ask(httptest.NewRequest(http.MethodDelete, w.key.Presign(bucket.Request{Bucket: "lab", Object: key}, time.Now()), nil))
}

// get returns nil if there is no such object.
func (w *world) get(key string) []byte {
	resp := w.ask(httptest.NewRequest(http.MethodGet, w.key.Presign(bucket.Request{Bucket: "lab", Object: key}, time.Now()), nil))
	if resp.StatusCode != http.StatusOK {
		return nil
	}
	data, _ := io.ReadAll(resp.Body)
	return data
}

func (w *world) write(name string, data []byte) {
	path := filepath.Join(w.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644)); err != nil {
		w.t.Error(err)
	}
}

func (w *world) has(name string, want []byte) {
	w.t.Helper()
	if got, err := os.ReadFile(filepath.Join(w.dir, name)); err != nil || !bytes.Equal(got, want) {
		w.t.Errorf("%s: got %d bytes %.20q, %v, want %d bytes %.20q", name, len(got), got, err, len(want), want)
	}
}

func (w *world) noise(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(testseed.Get(w.t))}).Read(data)
	return data
}

func (w *world) sign(_ context.Context, encoded []byte) (*joulev1.SignBucketRequestsResponse, error) {
	var wanted joulev1.BucketRequests
	if err := proto.Unmarshal(encoded, &wanted); err != nil {
		return nil, err
	}
	if !wanted.SendsSignedHeaders {
		return nil, bucket.ErrUpgrade
	}
	resp := &joulev1.SignBucketRequestsResponse{}
	for _, r := range wanted.Requests {
		signed, err := w.grant.Sign(&w.key, r, time.Now())
		if err != nil {
			return nil, err
		}
		resp.Requests = append(resp.Requests, signed)
	}
	return resp, nil
}

func (w *world) request(_ context.Context, verb, argument string, in io.Reader, out io.Writer) (err error) {
	text := ""
	switch dir := w.dir + argument; verb {
	case batchinit.PutPieces:
		return dirstream.UnpackPieces(in, dir)
	case batchinit.Put:
		_, err = dirstream.Unpack(in, dir, dirstream.AllLinks)
		return err
	case batchinit.Get:
		return dirstream.PackSnapshot(out, dir)
	case batchinit.GetPlain:
		return dirstream.PackPlain(out, dir)
	case batchinit.Fingerprint:
		text, err = dirstream.Fingerprint(dir)
	case batchinit.ExitCode:
		text = w.exitCode
	case batchinit.Save:
		return batchinit.Files{Root: w.dir, TaskDir: w.dir}.Save(argument, out)
	case batchinit.RestoreVolume:
		return batchinit.Files{Root: w.dir, TaskDir: w.dir}.RestoreVolume(argument, in, out)
	case batchinit.AwaitFetch:
		text = fmt.Sprint(w.fetched)
	case batchinit.Names:
		_, err = dirstream.Survey(dir, func(name string, _ os.FileInfo) { text += name + "\x00" })
	case batchinit.Loaded:
		if !w.started.Swap(true) && w.command != nil {
			w.command()
			w.ended.Store(true)
		}
		fallthrough
	default:
		w.mu.Lock()
		defer w.mu.Unlock()
		w.said = append(w.said, verb+" "+argument)
		return nil
	}
	_, _ = io.WriteString(out, text)
	return err
}

func (w *world) takeReport(_ context.Context, encoded []byte) (*joulev1.VolumeStepResult, error) {
	var step joulev1.VolumeStep
	err := proto.Unmarshal(encoded, &step)
	w.report.Store(step.Files)
	return &joulev1.VolumeStepResult{}, err
}

// hostd returns the transfers as a hostd has them that has just started.
func (w *world) hostd() *Run {
	return &Run{ID: w.runID, Config: w.config, StateFile: w.dir + "/state.json", Log: slog.New(slog.DiscardHandler), Ended: w.ended.Load, Stopping: w.stopping.Load,
		EndedFirst: w.endedFirst.Load,
		Request:    w.request, Converse: w.request, VolumeStep: w.takeReport, Sign: w.sign, Transport: func(*x509.CertPool) http.RoundTripper { return w }}
}

// ends runs the transfers, and checks their last message and that a line has text.
func (w *world) ends(last, text string) {
	w.t.Helper()
	w.hostd().Do(w.t.Context())
	if !strings.HasPrefix(w.said[len(w.said)-1], last) || !strings.Contains(strings.Join(w.said, "\n"), text) {
		w.t.Errorf("got %q, want %q and at last %q", w.said, text, last)
	}
}

func refusal(status int, code string) *http.Response {
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader("<Error><Code>" + code + "</Code></Error>"))}
}

func (w *world) someFiles() map[string][]byte {
	return map[string][]byte{"empty": {}, "a b+c/ü%2e?#": []byte("odd"), "large": w.noise(presigned.PieceBytes + 1), "d/e/f": w.noise(1000)}
}

func (w *world) copiesBothWays(files map[string][]byte) {
	w.t.Helper()
	w.config = batchinit.Config{BucketIn: true, BucketOut: true}
	for name, data := range files {
		w.put("data/"+name, data)
	}
	w.put("data-private/secret", []byte("x"))
	w.command = func() {
		for name, data := range files {
			w.has("in/"+name, data)
			w.write("out/"+name, data)
		}
	}
	w.ends(batchinit.Stored, "")
	for name, want := range files {
		if got := w.get("run/" + name); got == nil || !bytes.Equal(got, want) {
			w.t.Errorf("%s: the bucket has %d other bytes", name, len(got))
		}
	}
	if got := string(w.get("run/" + bucket.ExitCodeFile)); got != "3\n" {
		w.t.Errorf("got the exit code %q", got)
	}
}

func TestFilesArrive(t *testing.T) {
	inWorld(t, "undisturbed", func(w *world) {
		files := w.someFiles()
		w.copiesBothWays(files)
		entries, _ := os.ReadDir(w.dir + "/in")
		if len(entries) != len(files) {
			w.t.Errorf("/in has %v, want only %q", entries, slices.Sorted(maps.Keys(files)))
		}
	})
	inWorld(t, "more than a page of the listing", func(w *world) {
		files := map[string][]byte{}
		for i := range 1001 {
			files[fmt.Sprint(i)] = fmt.Append(nil, i)
		}
		w.copiesBothWays(files)
	})
	inWorld(t, "each request fails in four ways first", func(w *world) {
		var tries sync.Map
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			_, end, _ := strings.Cut(r.Header.Get("Range"), "-")
			count, _ := tries.LoadOrStore(fmt.Sprint(r.Method, r.URL.Path, end, r.FormValue("partNumber"), r.Form.Has("uploads")), new(atomic.Int64))
			switch try := count.(*atomic.Int64).Add(1); {
			case try == 1:
				return refusal(http.StatusServiceUnavailable, "SlowDown"), nil
			case try == 2:
				return refusal(http.StatusBadRequest, "ExpiredToken"), nil
			case try == 3:
				return nil, io.ErrUnexpectedEOF
			case try == 4 && r.Method == http.MethodGet:
				resp := next()
				resp.Body = io.NopCloser(io.MultiReader(io.LimitReader(resp.Body, resp.ContentLength/2), iotest.ErrReader(os.ErrDeadlineExceeded)))
				return resp, nil
			case try == 4 && r.Method == http.MethodPut && r.ContentLength > 0: // changed on its way
				r.Body = io.NopCloser(bytes.NewReader(make([]byte, r.ContentLength)))
			}
			return next(), nil
		}
		w.copiesBothWays(w.someFiles())
	})
	inWorld(t, "a request stalls, and an upload expires", func(w *world) {
		var stalled, expired atomic.Bool
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			if !stalled.Swap(true) {
				<-r.Context().Done()
				return nil, context.Cause(r.Context())
			}
			if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && !expired.Swap(true) {
				return refusal(http.StatusNotFound, "NoSuchUpload"), nil
			}
			return next(), nil
		}
		w.copiesBothWays(w.someFiles())
	})
}

// One file takes several windows. hostd is stopped after each direction has recorded progress within that file.
func TestRestartedHostdGoesOnWithinAFile(t *testing.T) {
	if testing.Short() {
		t.Skip("copies 72 MiB several times")
	}
	inWorld(t, "both ways", func(w *world) {
		const size = 2*presigned.WindowMin + presigned.PieceBytes
		data := w.noise(size)
		w.put("data/large", data)
		w.config = batchinit.Config{BucketIn: true, BucketOut: true}
		w.command = func() { w.write("out/large", data) }
		w.fault = func(_ *http.Request, next func() *http.Response) (*http.Response, error) {
			time.Sleep(saveEvery)
			return next(), nil
		}
		for _, progress := range []string{`"pieces":5`, `"tags":["`} {
			ctx, stop := context.WithCancel(w.t.Context())
			var hostd sync.WaitGroup
			hostd.Go(func() { w.hostd().Do(ctx) })
			w.await(progress, func() bool {
				state, _ := os.ReadFile(w.dir + "/state.json")
				return bytes.Contains(bytes.Join(bytes.Fields(state), nil), []byte(progress))
			})
			stop()
			hostd.Wait()
			if progress == `"pieces":5` {
				w.received.Store(0)
			}
		}
		w.sent.Store(0)
		w.ends(batchinit.Stored, "")
		w.has("in/large", data)
		if !bytes.Equal(w.get("run/large"), data) {
			w.t.Error("the bucket has other bytes")
		}
		if w.received.Load() > size/2 || w.sent.Load() >= size {
			w.t.Errorf("after the restarts, %d of %d bytes were received and %d sent", w.received.Load(), size, w.sent.Load())
		}
	})
}

func (w *world) await(what string, done func() bool) {
	w.t.Helper()
	for range 10_000 {
		synctest.Wait()
		if done() {
			return
		}
		time.Sleep(pollEvery)
	}
	w.t.Fatalf("no %s", what)
}

func TestBadInputNeverStartsTheCommand(t *testing.T) {
	type fault = func(*http.Request, func() *http.Response) (*http.Response, error)
	answer := func(status int, body string) fault {
		return func(*http.Request, func() *http.Response) (*http.Response, error) {
			return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
		}
	}
	listing := func(inner string) fault {
		return answer(http.StatusOK, "<ListBucketResult>"+inner+"</ListBucketResult>")
	}
	object := func(change func(*http.Response)) fault {
		return func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			resp := next()
			if r.Header.Get("Range") != "" {
				change(resp)
			}
			return resp, nil
		}
	}
	for want, fault := range map[string]fault{
		"403 AccessDenied":  answer(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
		"answered 307":      answer(http.StatusTemporaryRedirect, ""),
		"gave up after 2m":  answer(http.StatusBadGateway, ""),
		"has no object":     listing(""),
		"must be a path":    listing("<Contents><Key>data/../../etc/passwd</Key></Contents>"),
		"want a key below":  listing("<Contents><Key>other/a</Key></Contents>"),
		"with -1 bytes":     listing("<Contents><Key>data/a</Key><Size>-1</Size></Contents>"),
		"is cut short":      listing("<IsTruncated>true</IsTruncated>"),
		"changed while":     object(func(r *http.Response) { r.Header.Set("ETag", `"other"`) }),
		"arrived with the":  object(func(r *http.Response) { r.Body = io.NopCloser(strings.NewReader("evil")) }),
		"for bytes 0-3 of ": object(func(r *http.Response) { r.StatusCode, r.Header = http.StatusPartialContent, nil }),
	} {
		inWorld(t, want, func(w *world) {
			w.put("data/a", []byte("good"))
			w.config, w.fault = batchinit.Config{BucketIn: true}, fault
			w.ends(batchinit.Failed, want)
			if w.started.Load() || strings.Contains(fmt.Sprint(w.said), "Signature") {
				w.t.Errorf("the command has started, or a signature shows: %q", w.said)
			}
		})
	}
	inWorld(t, "a key that can't write", func(w *world) {
		w.config, w.fault = batchinit.Config{BucketOut: true}, answer(http.StatusForbidden, "")
		w.ends(batchinit.Failed, "--out: the bucket answered 403")
		if w.started.Load() {
			w.t.Error("the command has started")
		}
	})
}

func TestCustomersEndpointMustBePublic(t *testing.T) {
	var reached atomic.Bool
	private := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	defer private.Close()
	w := &world{t: t, dir: t.TempDir(), config: batchinit.Config{BucketIn: true},
		key: bucket.Key{Endpoint: private.URL, Region: "r"}, grant: bucket.Grant{Areas: bucket.Areas{bucket.In: {Bucket: "lab"}}}}
	run := w.hostd()
	run.Transport = func(roots *x509.CertPool) http.RoundTripper { return image.BucketTransport(nil, roots) }
	run.Do(t.Context())
	if reached.Load() || !strings.Contains(fmt.Sprint(w.said), "is not a public address") {
		t.Errorf("reached: %v; said %q", reached.Load(), w.said)
	}
}

func TestOutputSaysWhatItLacks(t *testing.T) {
	for name, c := range map[string]struct {
		prepare    func(*world)
		last, text string
		exitCode   bool
	}{
		"a link with a detour": {func(w *world) { _ = os.Symlink("/out/d/../a", w.dir+"/out/z") }, batchinit.Stored, `skipped: "z"`, true},
		"a link's long name":   {func(w *world) { _ = os.Symlink("a", w.dir+"/out/"+strings.Repeat("z", 250)) }, batchinit.Stored, `skipped: "zz`, true},
		"a link's taken key":   {func(w *world) { _ = os.Symlink("a", w.dir+"/out/z"); w.write("out/z.rclonelink", nil) }, batchinit.Stored, `skipped: "z"`, true},
		"a reserved name":      {func(w *world) { w.write("out/"+bucket.UnfinishedFile, nil) }, batchinit.Stored, `skipped: "joule-unfinished"`, true},
		"a link that leaves":   {func(w *world) { _ = os.Symlink(w.dir+"/state.json", w.dir+"/out/z") }, batchinit.Failed, "outside /out", false},
		"a long escaped name":  {func(w *world) { w.write("out/"+strings.Repeat("\xff", 82), nil) }, batchinit.Failed, "too long for keys", false},
		"stopped at its end":   {func(w *world) { w.stopping.Store(true); w.endedFirst.Store(true) }, batchinit.Stored, "", true},
		"stopped":              {func(w *world) { w.stopping.Store(true); w.write("out/"+bucket.ExitCodeFile, []byte("0")) }, batchinit.Stored, "", false},
	} {
		inWorld(t, name, func(w *world) {
			w.config.BucketOut = true
			w.write("out/a", []byte("a"))
			c.prepare(w)
			w.ends(c.last, c.text)
			if w.get("run/a") == nil || w.get("run/z") != nil || (w.get("run/"+bucket.ExitCodeFile) != nil) != c.exitCode {
				w.t.Errorf("the bucket has the wrong objects; said %q", w.said)
			}
		})
	}
}

func TestSuccessorGetsTheNewestCompleteCheckpoint(t *testing.T) {
	inWorld(t, "four leases", func(w *world) {
		w.config.CheckpointEvery, w.command = time.Minute, nil
		// The first host saves one checkpoint, and dies before it has completed the next.
		ctx, powerOff := context.WithCancel(w.t.Context())
		var hostd sync.WaitGroup
		var completed atomic.Int64
		w.fault = func(r *http.Request, next func() *http.Response) (*http.Response, error) {
			if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && completed.Add(1) == 2 {
				powerOff()
				return nil, ctx.Err()
			}
			return next(), nil
		}
		hostd.Go(func() { w.hostd().Do(ctx) })
		w.await("start", w.started.Load)
		w.write("checkpoint/step", []byte("1"))
		w.await("checkpoint", func() bool { return w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil })
		w.write("checkpoint/step", []byte("half"))
		hostd.Wait()

		w.newTask()
		w.command = func() {
			w.has("checkpoint/step", []byte("1"))
			w.write("checkpoint/step", []byte("two"))
		}
		w.ends(batchinit.Stored, "resuming from")

		w.newTask() // whose host stores rubbish
		w.put("run/ckpt/"+w.grant.OwnCheckpoint, []byte("this is no archive"))

		w.newTask()
		w.command = func() { w.has("checkpoint/step", []byte("two")) }
		w.ends(batchinit.Stored, "is damaged")
		if w.get("run/ckpt/"+w.grant.OwnCheckpoint) != nil {
			w.t.Error("an unchanged checkpoint was saved again")
		}
	})
}

func TestMemoryDoesNotGrowWithTheFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var held, most atomic.Int64
		testkit.NoError(t, (&Run{MemoryBytes: 1 << 40}).inParallel(t.Context(), func(p *presigned.Pipeline) error {
			for range 20 {
				data, err := p.Buffer(presigned.PieceBytes)
				if err != nil {
					return err
				}
				most.Store(max(most.Load(), held.Add(presigned.PieceBytes)))
				p.Add(data, func() error { time.Sleep(time.Second); return nil }, func() error { held.Add(-presigned.PieceBytes); return nil })
			}
			return nil
		}))
		if most.Load() != presigned.WindowMax {
			t.Errorf("held %d bytes at once, want %d", most.Load(), presigned.WindowMax)
		}
	})
}

func TestSuppliersBandwidthHolds(t *testing.T) {
	const size, perSecond = 1 << 20, 10 << 10
	for name, config := range map[string]batchinit.Config{"down": {BucketIn: true}, "up": {BucketOut: true}} {
		inWorld(t, name, func(w *world) {
			w.put("data/a", make([]byte, size))
			w.write("out/a", make([]byte, size))
			w.config = config
			run, began := w.hostd(), time.Now()
			run.Bandwidth = presigned.NewBandwidth(perSecond)
			run.Do(w.t.Context())
			if took := time.Since(began); took < (size-presigned.BurstBytes)/perSecond*time.Second || strings.Contains(fmt.Sprint(w.said), batchinit.Failed) {
				w.t.Errorf("took %v, and said %q", took, w.said)
			}
		})
	}
}
