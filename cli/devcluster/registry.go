package devcluster

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"runtime"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// serveRegistry runs a registry of images on addr, with their layers in dir.
func serveRegistry(addr, dir string) (io.Closer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second,
		Handler: registry.New(registry.WithBlobHandler(registry.NewDiskBlobHandler(dir)), registry.Logger(log.New(io.Discard, "", 0)))}
	go func() { _ = s.Serve(ln) }() // ends with Close
	return s, nil
}

// pushWelcome pushes an image in which the joule program runs serveWelcome, so that a first deploy
// needs neither the internet nor a builder.
func pushWelcome(ctx context.Context, image, program string) error {
	ref, err := name.ParseReference(image)
	if err != nil {
		return err
	}
	body, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	headerErr := w.WriteHeader(&tar.Header{Name: "joule", Mode: 0o755, Size: int64(len(body))})
	_, err = w.Write(body)
	if err := errors.Join(headerErr, err, w.Close()); err != nil {
		return err
	}
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Cmd: []string{"/joule", "dev", "-welcome"}}})
	if err == nil {
		img, err = mutate.AppendLayers(img, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	}
	if err != nil {
		return err
	}
	return remote.Write(ref, img, remote.WithContext(ctx))
}

const welcomePage = `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="color-scheme" content="light dark"><title>%[1]s</title>
<body style="font: 1.2rem/1.6 system-ui; max-width: 40rem; margin: 4rem auto; padding: 1rem">
<h1>%[1]s</h1><p>This page comes from a supplier's host, through the gateway. Try:</p>
<pre>joule logs %[2]s -f
joule top %[2]s
joule deploy --name %[2]s --env GREETING=Hi
joule rollback %[2]s</pre>
`

// serveWelcome serves one page on $PORT until ctx ends.
func serveWelcome(ctx context.Context, out io.Writer) error {
	s := &http.Server{Addr: ":" + os.Getenv("PORT"), ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintln(out, r.Method, r.URL)
		_, _ = fmt.Fprintf(w, welcomePage, html.EscapeString(cmp.Or(os.Getenv("GREETING"), "It runs on Joule")), html.EscapeString(os.Getenv("NOMAD_JOB_NAME")))
	})}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if err := s.ListenAndServe(); ctx.Err() == nil {
		return err
	}
	return nil
}
