package driverbench

import (
	"io"
	"log"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/joulecloud/joule/driver/image"
)

const (
	pullLayers = 5
	pullRounds = 2
)

// pulls measures, in s, how long it takes until an image of a registry is here:
// by our own pull and by `podman pull`, which both unpack it, and by `skopeo
// copy` into a directory, which doesn't. They take turns, first one then the
// other begins, and the best time of each counts. Whoever isn't installed is
// left out.
func pulls(t *testing.T, mib int64, runtime string) map[string]float64 {
	t.Helper()
	srv := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer srv.Close()
	addr := srv.Listener.Addr().String()
	img, err := random.Image(mib<<20/pullLayers, pullLayers)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := img.ConfigFile()
	if err == nil {
		here := image.HostPlatform()
		cfg.OS, cfg.Architecture = here.OS, here.Architecture
		img, err = mutate.ConfigFile(img, cfg)
	}
	if err != nil {
		t.Fatal(err)
	}
	ref, err := name.ParseReference(addr + "/large:1")
	if err == nil {
		err = remote.Write(ref, img)
	}
	if err != nil {
		t.Fatal(err)
	}
	type puller struct {
		name string
		pull func(dir string)
	}
	run := func(args ...string) {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args[0], err, out)
		}
	}
	all := []puller{{"joule", func(dir string) { ourPull(t, dir, ref.String(), addr) }}}
	if podman, err := exec.LookPath("podman"); err == nil {
		all = append(all, puller{"podman", func(dir string) {
			run(podmanIn(podman, dir, runtime, "pull", "-q", "--tls-verify=false", ref.String())...)
		}})
	}
	if skopeo, err := exec.LookPath("skopeo"); err == nil {
		all = append(all, puller{"skopeo", func(dir string) {
			run(skopeo, "copy", "--insecure-policy", "--src-tls-verify=false", "docker://"+ref.String(), "dir:"+filepath.Join(dir, "copy"))
		}})
	}
	best := map[string]float64{}
	for round := range pullRounds {
		for i := range all {
			p := all[i]
			if round%2 == 1 {
				p = all[len(all)-1-i]
			}
			dir, err := os.MkdirTemp("", "jp")
			if err != nil {
				t.Fatal(err)
			}
			begin := mono()
			p.pull(dir)
			took := float64(mono()-begin) / 1e9
			if b, ok := best[p.name]; !ok || took < b {
				best[p.name] = took
			}
			if err := os.RemoveAll(dir); err != nil { // what isn't on disk yet needn't get there
				t.Fatal(err)
			}
		}
	}
	return best
}

func ourPull(t *testing.T, dir, ref, addr string) {
	store, err := image.Open(image.Config{Dir: filepath.Join(dir, "images"), RunDir: filepath.Join(dir, "run"), LimitBytes: 8 << 30,
		Registries: []string{addr}, Insecure: []string{addr}, Platform: image.HostPlatform()}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	r, err := image.ParseRef(ref)
	if err != nil {
		t.Fatal(err)
	}
	im, err := store.Pull(t.Context(), image.Request{Ref: r})
	if err != nil {
		t.Fatal(err)
	}
	store.Release(im)
}
