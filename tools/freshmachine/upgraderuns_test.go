package freshmachine

import (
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

// heldImage is an image whose layer doesn't arrive until release is called. A task with it is starting for that long.
type heldImage struct {
	requested <-chan struct{}
	release   func()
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
			<-released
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

// leaveRunsWaiting submits two runs that wait for another run's memory. It also leaves an unfinished run in a local
// checkpoint.
func (r *region) leaveRunsWaiting() {
	r.host.run("! "+asCustomer+training+" && cat results/log", "step")
	r.submitLarge("first", "docker-archive:"+shellImage, "until [ -e /local/make-room ]; do sleep 1; done")
	r.awaitState("first", "running")
	r.submitLarge("second", heldRegistry+"/shell:1", "true")
	r.awaitState("second", "waiting")
	r.submitLarge("third", "docker-archive:"+shellImage, "true")
	r.awaitState("third", "waiting")
}

// submitLarge submits a run that needs more than half of the host's memory.
func (r *region) submitLarge(name, image, script string) {
	const memory = "$(awk '/^MemTotal/ { print int($2 * 0.55 / 1024) }' /proc/meminfo)"
	r.host.run(fmt.Sprintf("%sjoule run --detach --name %s --cpu 100 --memory %s %s sh -c 'echo has-run; %s'", asCustomer, name, memory, image, script), "")
}

func (r *region) awaitState(run, state string) {
	r.host.Helper()
	r.host.await(asCustomer+"joule runs", `(?m)^`+run+` [^\n]* `+state+`\b`)
}

// beginStart ends the first run, and returns once the host is downloading the second run's image. The download must go
// on within two minutes, or the host gives it up.
func (r *region) beginStart(image heldImage) {
	r.awaitState("second", "waiting")
	r.host.run("for dir in /var/lib/joule-nomad/alloc/*/main/local; do touch $dir/make-room; done", "")
	select {
	case <-image.requested:
	case <-time.After(time.Minute):
		r.host.Fatalf("the host hasn't asked for the image:\n%s", r.host.run(asCustomer+"joule runs", ".*"))
	}
}

// wantEachRunOnce follows the end of the runs that the others have waited for.
func (r *region) wantEachRunOnce() {
	for _, run := range []string{"first", "second", "third"} {
		r.host.Log(r.host.run(asCustomer+"joule wait "+run, ".*"))
		r.host.run(asCustomer+"joule logs "+run+" | grep -c has-run", `(?m)^1$`)
	}
	r.host.run(asCustomer+training, "")
}
