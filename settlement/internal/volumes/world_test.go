package volumes

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"io/fs"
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
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	keep = 7 * 24 * time.Hour
	mib  = 1 << 20
)

var acme, rival = ledger.Customer{ID: 1, Name: "acme", Namespace: "acme"}, ledger.Customer{ID: 2, Name: "rival", Namespace: "rival"}

// world is a bucket, a server, and what the ledger and Nomad tell that server.
type world struct {
	*Store
	t      testing.TB
	key    bucket.Key
	s3     http.RoundTripper
	quota  uint64
	live   map[string][]string
	leases uint64

	recorded   []string // the volumes whose runs have records
	recordsErr error
	lookups    int // of records

	hasOldHost bool

	sent, received atomic.Int64 // by hosts and customers
	standings      sync.Map     // by lease
	hasOldServer   atomic.Bool
	downloadLimit  uint64
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// newWorld has a mock of the bucket, which works in virtual time.
func newWorld(t testing.TB) *world { return newWorldOn(t, nil) }

// newWorldOn keeps the objects of the region's bucket in another store, unless that is nil.
func newWorldOn(t testing.TB, store http.Handler) *world {
	w := &world{t: t, quota: 4 << 30, key: bucket.Key{Endpoint: "http://s3.test", Region: "us-east-1", ID: "id", Secret: "very-secret"}}
	s3 := memorys3.New()
	w.s3 = transportFunc(func(r *http.Request) (*http.Response, error) {
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		answer := httptest.NewRecorder()
		r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
		if r.Body == nil {
			r.Body = http.NoBody
		}
		if r.Header.Get("Authorization") == "" && !w.key.HasPresigned(r, time.Now()) {
			return answerWith(http.StatusForbidden), nil
		}
		if store != nil && strings.HasPrefix(r.URL.Path, "/lab") {
			store.ServeHTTP(answer, r)
		} else {
			s3.ServeHTTP(answer, r)
		}
		return answer.Result(), nil
	})
	w.Store = w.newServer()
	return w
}

func inVirtualTime(t *testing.T, test func(*world)) {
	var store http.Handler
	if *usesStoreInVirtualTime {
		store = &clockRelay{key: inRealTime(t).key}
	}
	synctest.Test(t, func(t *testing.T) { test(newWorldOn(t, store)) })
}

// newServer returns one that knows only what the bucket has.
func (w *world) newServer() *Store {
	return &Store{Prefix: "joule/", Keep: keep, Log: slog.New(slog.DiscardHandler), Quota: func(string) uint64 { return w.quota },
		CanCompress:   func() bool { return !w.hasOldHost },
		UsesJournal:   func() bool { return !w.hasOldServer.Load() },
		DownloadLimit: func(string) (uint64, bool) { return w.downloadLimit, w.downloadLimit > 0 },
		Client:        func() (*bucket.Client, error) { return &bucket.Client{Key: w.key, Bucket: "lab", Transport: w.s3}, nil },
		Solvent:       func(_ context.Context, c ledger.Customer) (bool, error) { return c.Name != "broke", nil },
		LiveMounts:    func(context.Context) (map[string][]string, error) { return w.live, nil },
		Unrecorded:    w.unrecorded,
		Standing:      func(_ context.Context, task Task) (Standing, error) { return w.standing(task.Lease), nil }}
}

func (w *world) unrecorded(_ context.Context, _ string, saved map[string]time.Time) (names []string, _ error) {
	w.lookups++
	for name := range saved {
		if !slices.Contains(w.recorded, name) {
			names = append(names, name)
		}
	}
	return names, w.recordsErr
}

func (w *world) standing(lease uint64) Standing {
	s, _ := w.standings.Load(lease)
	return s.(Standing)
}

// task opens a lease of acme with a mount.
func (w *world) task(supplier, mount string) *Task {
	w.leases++
	w.standings.Store(w.leases, Running)
	return &Task{Lease: w.leases, Alloc: fmt.Sprint("alloc-", w.leases), Job: fmt.Sprint("run-", w.leases), Supplier: supplier, Opened: time.Now(),
		Mounts: testkit.Must(volume.ParseMounts(mount))}
}

// as returns a volume as a task's host reaches it, or with nil the customer.
func (w *world) as(c ledger.Customer, task *Task, name string) *remote.Volume {
	counted := transportFunc(func(r *http.Request) (*http.Response, error) {
		resp, err := w.s3.RoundTrip(r)
		if err == nil {
			w.sent.Add(r.ContentLength)
			w.received.Add(max(resp.ContentLength, 0))
		}
		return resp, err
	})
	return &remote.Volume{Name: name, Moved: func(int) {}, Link: presigned.Link{Transport: func(*x509.CertPool) http.RoundTripper { return counted }},
		Step: func(ctx context.Context, step *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
			if task == nil {
				return w.Step(ctx, c, nil, step)
			}
			now := *task
			now.Standing = w.standing(task.Lease)
			return w.Step(ctx, c, &now, step)
		}}
}

type files = map[string]string

func (w *world) dirWith(content files) string {
	dir := w.t.TempDir()
	for name, text := range content {
		testkit.NoError(w.t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		testkit.WriteFile(w.t, filepath.Join(dir, name), text)
	}
	return dir
}

func (w *world) put(name string, content files) *joulev1.VolumeSnapshot {
	w.t.Helper()
	v := w.as(acme, nil, name)
	testkit.NoError(w.t, v.Put(w.t.Context(), &volume.Copy{Dir: w.dirWith(content)}))
	return v.Head
}

// sending returns a peer that uploads a directory, and knows nothing of the bucket.
func sending(dir string) remote.Peer {
	return func(_ context.Context, in io.Reader, out io.Writer) error {
		upload, err := (&volume.Copy{Dir: dir}).BeginUpload(in, out)
		if err == nil {
			_, err = upload.Finish()
		}
		return err
	}
}

// write has a host take a snapshot.
func (w *world) write(v *remote.Volume, content files) error {
	if err := v.Begin(w.t.Context()); err != nil {
		return err
	}
	return v.Upload(w.t.Context(), sending(w.dirWith(content)))
}

func (w *world) get(name string, snapshot uint64) (dir string, _ error) {
	v, dir := w.as(acme, nil, name), w.t.TempDir()
	if err := v.Choose(w.t.Context(), snapshot); err != nil {
		return "", err
	}
	_, err := v.Get(w.t.Context(), &volume.Copy{Dir: dir})
	return dir, err
}

func (w *world) has(name string, snapshot uint64, want files) {
	w.t.Helper()
	dir, err := w.get(name, snapshot)
	testkit.NoError(w.t, err)
	w.dirHas(dir, want)
}

func (w *world) dirHas(dir string, want files) {
	w.t.Helper()
	got := files{}
	testkit.NoError(w.t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			got[name] = string(testkit.Must(os.ReadFile(filepath.Join(dir, name))))
		}
		return err
	}))
	if !maps.Equal(got, want) {
		w.t.Errorf("got %.40q, want %.40q", got, want)
	}
}

func (w *world) refuses(err error, want string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		w.t.Errorf("got %v, want an error with %q", err, want)
	}
}

// used returns the bytes that count against acme's quota, and those that the bucket really has.
func (w *world) used() (counted, real uint64) {
	testkit.NoError(w.t, w.list(w.t.Context(), "joule/data/1-acme/", func(o bucket.Object) error {
		real += uint64(o.Size)
		return nil
	}))
	return testkit.Must(w.List(w.t.Context(), acme, "")).StoredBytes, real
}

func (w *world) cleanUpAfter(d time.Duration) {
	w.t.Helper()
	time.Sleep(d)
	testkit.NoError(w.t, w.CleanUp(w.t.Context()))
}

func noise(seed byte, n int) string {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return string(data)
}

// send makes a signed request with a body, and returns its status.
func (w *world) send(signed *joulev1.SignedBucketRequest, md5 string, body []byte) int {
	return w.sendChanged(signed, body, func(r *http.Request) { r.Header.Set("Content-Md5", md5) })
}

func (w *world) sendChanged(signed *joulev1.SignedBucketRequest, body []byte, change func(*http.Request)) int {
	req := testkit.Must(http.NewRequestWithContext(w.t.Context(), signed.Method, signed.Url, bytes.NewReader(body)))
	for name, value := range signed.Headers {
		req.Header.Set(name, value)
	}
	change(req)
	resp := testkit.Must(w.s3.RoundTrip(req))
	_ = resp.Body.Close()
	return resp.StatusCode
}
