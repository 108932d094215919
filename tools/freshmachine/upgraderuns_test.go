package freshmachine

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/joulecloud/joule/internal/testkit"
)

const (
	heldRegistry = "10.77.0.254:5000"
	// training fails in its first run. The second one succeeds only if it finds the first one's /out.
	training = `joule run --cpu 100 --checkpoint state --out results docker-archive:` + shellImage +
		` sh -c 'echo step >>/out/log; echo step >>/checkpoint/steps; [ $(wc -l </out/log) = 2 ]'`
)

// heldImage is an image whose layer arrives very slowly until release is called. A task with it is starting for that long.
type heldImage struct {
	requested <-chan struct{}
	release   func()
}

// slowWriter sends a byte each second until it is released. A download that stalled completely would time out.
type slowWriter struct {
	http.ResponseWriter
	released <-chan struct{}
}

func (w slowWriter) Write(data []byte) (int, error) {
	for i := range data {
		select {
		case <-w.released:
			n, err := w.ResponseWriter.Write(data[i:])
			return i + n, err
		case <-time.After(time.Second):
		}
		_, err := w.ResponseWriter.Write(data[i : i+1])
		if err := errors.Join(err, http.NewResponseController(w.ResponseWriter).Flush()); err != nil {
			return i, err
		}
	}
	return len(data), nil
}

func (n *network) serveHeldImage(t *testing.T, archive string) heldImage {
	added := testkit.Must(random.Layer(100_000, types.DockerLayer)) // the host has the archive's layers already
	image := testkit.Must(mutate.AppendLayers(testkit.Must(tarball.ImageFromPath(archive, nil)), added))
	layer := testkit.Must(added.Digest()).String()
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	onLoopback := httptest.NewServer(store)
	defer onLoopback.Close()
	address := testkit.Must(url.Parse(onLoopback.URL)).Host
	testkit.NoError(t, remote.Write(testkit.Must(name.ParseReference(address+"/shell:1")), image))

	requested, released := make(chan struct{}), make(chan struct{})
	noteRequest := sync.OnceFunc(func() { close(requested) })
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, layer) {
			noteRequest()
			w = slowWriter{w, released}
		}
		store.ServeHTTP(w, r)
	}))
	testkit.NoError(t, server.Listener.Close())
	server.Listener = testkit.Must(n.listen(heldRegistry))
	server.Start()
	held := heldImage{requested, sync.OnceFunc(func() { close(released) })}
	t.Cleanup(server.Close)
	t.Cleanup(held.release)
	return held
}

// leaveRunsWaiting submits two runs that wait for a third one's memory. It also leaves an unfinished run in a local
// checkpoint.
func (r *region) leaveRunsWaiting() {
	r.host.run("! "+asCustomer+training+" && cat results/log", "step")
	const large = "--cpu 100 --memory $(awk '/^MemTotal/ { print int($2 * 0.55 / 1024) }' /proc/meminfo)"
	r.detach("large", large, "until [ -e /local/end ]; do sleep 1; done")
	r.host.await(asCustomer+"joule runs large", "running")
	r.detach("second", large, "true")
	r.detach("third", large, "true")
	r.wantRunsWaiting()
}

func (r *region) detach(name, flags, script string) {
	r.host.run(fmt.Sprintf("%sjoule run --detach --name %s %s docker-archive:%s sh -c 'echo has-run; %s'", asCustomer, name, flags, shellImage, script), "")
}

func (r *region) wantRunsWaiting() {
	r.host.run(asCustomer+"joule runs", `(?m)^starting [^\n]* (starting|waiting)\b`)
	for _, run := range []string{"second", "third"} {
		r.host.await(asCustomer+"joule runs", run+`[^\n]* waiting\b`)
	}
}

// beginStart returns once the host is downloading a new run's image.
func (r *region) beginStart(image heldImage) {
	r.host.run(asCustomer+"joule run --detach --name starting --cpu 100 "+heldRegistry+"/shell:1 echo has-run", "")
	select {
	case <-image.requested:
	case <-time.After(time.Minute):
		r.host.Fatalf("the host hasn't asked for the image:\n%s", r.host.run(asCustomer+"joule runs starting", ".*"))
	}
}

// wantEachRunOnce follows the end of the runs that the others have waited for.
func (r *region) wantEachRunOnce() {
	for _, run := range []string{"large", "second", "third", "starting"} {
		r.host.Log(r.host.run(asCustomer+"joule wait "+run, ".*"))
		r.host.run(asCustomer+"joule logs "+run+" | grep -c has-run", `(?m)^1$`)
	}
	r.host.run(asCustomer+training, "")
}
