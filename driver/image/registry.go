package image

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// errNoRange is returned when a registry can only send a layer from its start.
var errNoRange = errors.New("the registry broke off, and doesn't send the rest of the layer")

// errUnchanged says that a reference still means the image in the cache.
var errUnchanged = errors.New("the image is unchanged")

// deniedError is a registry's answer that asking again doesn't change.
type deniedError struct{ err error }

func (e *deniedError) Error() string { return e.err.Error() }
func (e *deniedError) Unwrap() error { return e.err }

// permitted checks the supplier's list of registries.
func (c *Config) permitted(reg name.Registry) error { return c.permittedHost(reg.RegistryStr()) }

func (c *Config) permittedHost(host string) error {
	if c.listed(host) || slices.Contains(c.Registries, anyRegistry) && public(host) {
		return nil
	}
	refusal := fmt.Errorf("image: this host's supplier allows no images from registry %q (images.registries is %q)", host, c.Registries)
	if slices.Contains(c.Registries, anyRegistry) {
		return fmt.Errorf("%w: %q covers only public registries", refusal, anyRegistry)
	}
	return refusal
}

// listed says whether the list has a host[:port] by itself.
func (c *Config) listed(host string) bool {
	return slices.Contains(c.Registries, host) || host == name.DefaultRegistry && slices.Contains(c.Registries, "docker.io")
}

// anyRegistry in the list stands for every registry with a public name: an
// address, a port or a name of the local network has to be listed by itself, so
// that a customer can't make hostd ask a service of the supplier's own. See guard.
const anyRegistry = "*"

func public(host string) bool {
	if h, port, err := net.SplitHostPort(host); err == nil {
		if port != "443" {
			return false
		}
		host = h
	}
	return strings.Contains(host, ".") && net.ParseIP(host) == nil && !strings.HasSuffix(host, ".local") &&
		!strings.HasSuffix(host, ".internal") && !strings.HasSuffix(host, ".localhost")
}

// fromRegistry asks a registry what an image is made of. It returns errUnchanged if the
// reference still has the hex digest known, which may be "".
func (c *Config) fromRegistry(ctx context.Context, ref Ref, known string) (*manifest, error) {
	r, tr, err := c.connect(ctx, ref)
	if err != nil {
		return nil, err
	}
	how := []remote.Option{remote.WithContext(ctx), remote.WithTransport(tr)}
	if err := checkChanged(r, known, how); err != nil {
		return nil, err
	}
	desc, err := describe(r, how...)
	if err != nil {
		return nil, err
	}
	own, raw, err := c.ownManifest(r.Context(), desc, how)
	if err != nil {
		return nil, err
	}
	m, err := v1.ParseManifest(bytes.NewReader(raw))
	if err != nil {
		return nil, &deniedError{fmt.Errorf("read manifest: %w", err)}
	}
	blobs := &blobs{client: &http.Client{Transport: tr}, repo: r.Context()}
	layers, err := blobs.layers(m)
	if err != nil {
		return nil, &deniedError{err}
	}
	cfg, err := blobs.small(ctx, m.Config)
	if err != nil {
		return nil, err
	}
	out, err := newManifest(own.Digest.Hex, cfg, layers, c.Platform)
	if err != nil {
		return nil, &deniedError{err}
	}
	out.tagged = desc.Digest.Hex
	return out, nil
}

// connect logs in to a reference's registry.
func (c *Config) connect(ctx context.Context, ref Ref) (name.Reference, http.RoundTripper, error) {
	opts := []name.Option{}
	for _, r := range c.Insecure {
		if r == ref.registry.Context().RegistryStr() {
			opts = append(opts, name.Insecure)
		}
	}
	r, err := name.ParseReference(ref.text, opts...)
	if err != nil {
		return nil, nil, err
	}
	auth, err := c.auth(r.Context())
	if err != nil {
		return nil, nil, &deniedError{err}
	}
	if ref.login != nil {
		auth = ref.login.authenticator()
	}
	tr, err := transport.NewWithContext(ctx, r.Context().Registry, auth, newGuard(c, r.Context().RegistryStr()), []string{r.Context().Scope(transport.PullScope)})
	if err != nil {
		return nil, nil, classify(explainNoImage(r, err))
	}
	return r, tr, nil
}

// checkChanged asks by HEAD, since Docker Hub counts each GET of a manifest as a pull. nil means
// that GET has to tell: some registries don't answer HEAD properly, and a refusal has no words.
func checkChanged(ref name.Reference, known string, how []remote.Option) error {
	if known == "" {
		return nil
	}
	head, err := remote.Head(ref, how...)
	switch {
	case err == nil && head.Digest == v1.Hash{Algorithm: "sha256", Hex: known}:
		return errUnchanged
	case errors.As(err, new(*busyError)), errors.As(err, new(net.Error)):
		return classify(err)
	}
	return nil
}

// ownManifest returns desc, or if that is an index the manifest in it for this host.
func (c *Config) ownManifest(repo name.Repository, desc *remote.Descriptor, how []remote.Option) (v1.Descriptor, []byte, error) {
	if !desc.MediaType.IsIndex() {
		return desc.Descriptor, desc.Manifest, nil
	}
	idx, err := v1.ParseIndexManifest(bytes.NewReader(desc.Manifest))
	if err != nil {
		return v1.Descriptor{}, nil, &deniedError{fmt.Errorf("read index: %w", err)}
	}
	return findManifest(idx.Manifests, c.Platform, func(d v1.Descriptor) ([]byte, error) {
		if err := checkHash(d.Digest); err != nil {
			return nil, &deniedError{err}
		}
		entry, err := describe(repo.Digest(d.Digest.String()), how...)
		if err != nil {
			return nil, err
		}
		return entry.Manifest, nil
	})
}

// describe asks for a manifest or an index. Its digest is that of its bytes,
// whatever the registry says: everybody on this host has the image under it.
func describe(ref name.Reference, opts ...remote.Option) (*remote.Descriptor, error) {
	d, err := remote.Get(ref, opts...)
	if err != nil {
		return nil, classify(explainNoImage(ref, err))
	}
	if d.MediaType.IsSchema1() {
		return nil, &deniedError{fmt.Errorf("its manifest is of the old type %q: push the image again with a tool of today", d.MediaType)}
	}
	if d.Digest, _, err = v1.SHA256(bytes.NewReader(d.Manifest)); err != nil {
		return nil, err
	}
	if want, ok := ref.(name.Digest); ok && want.DigestStr() != d.Digest.String() {
		return nil, &deniedError{fmt.Errorf("the registry sent a manifest with digest %s for %s", d.Digest, want.DigestStr())}
	}
	return d, nil
}

// classify tells a registry's refusal from one that can't be reached. An answer
// that isn't understood is not for the customer: it may be another service's.
func classify(err error) error {
	var busy *busyError
	if errors.As(err, &busy) {
		return busy // without the address, which its words have
	}
	var te *transport.Error
	if errors.As(err, &te) && te.StatusCode >= 400 && te.StatusCode < 500 &&
		te.StatusCode != http.StatusRequestTimeout && te.StatusCode != http.StatusTooManyRequests {
		return &deniedError{err}
	}
	if first, _, more := strings.Cut(err.Error(), "\n"); more && te == nil {
		return errors.New(first)
	}
	return err
}

// blobs reads a repository's blobs.
type blobs struct {
	client *http.Client
	repo   name.Repository
}

func (b *blobs) layers(m *v1.Manifest) ([]layerSource, error) {
	out := make([]layerSource, 0, len(m.Layers))
	for i, d := range m.Layers {
		if !d.MediaType.IsDistributable() {
			return nil, fmt.Errorf("layer %d is of type %q, which registries don't hand out", i, d.MediaType)
		}
		if err := checkLayer(d); err != nil {
			return nil, fmt.Errorf("layer %d: %w", i, err)
		}
		out = append(out, layerSource{digest: d.Digest.Hex, size: d.Size, partial: partialName(b.repo.RegistryStr(), d.Digest),
			open: func(ctx context.Context, from int64) (io.ReadCloser, error) { return b.open(ctx, d, from) }})
	}
	return out, nil
}

// partialName is where a blob comes to lie. Registries don't share that: what one
// sends, and how fast, would be another's as well.
func partialName(registry string, blob v1.Hash) string {
	from := sha256.Sum256([]byte(registry))
	return blob.Hex + "-" + hex.EncodeToString(from[:8])
}

// open starts the transfer of a blob from a byte on.
func (b *blobs) open(ctx context.Context, d v1.Descriptor, from int64) (io.ReadCloser, error) {
	url := fmt.Sprintf("%s://%s/v2/%s/blobs/%s", b.repo.Registry.Scheme(), b.repo.RegistryStr(), b.repo.RepositoryStr(), d.Digest)
	req, err := http.NewRequestWithContext(context.WithValue(ctx, blobKey{}, true), http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "identity")
	if from > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, d.Size-1))
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return nil, classify(err)
	}
	switch {
	case from > 0 && resp.StatusCode == http.StatusPartialContent &&
		strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", from)),
		from == 0 && resp.StatusCode == http.StatusOK:
		return resp.Body, nil
	case from > 0 && (resp.StatusCode/100 == 2 || resp.StatusCode == http.StatusRequestedRangeNotSatisfiable):
		return nil, errors.Join(errNoRange, resp.Body.Close())
	}
	err = transport.CheckError(resp, http.StatusOK)
	return nil, errors.Join(classify(err), resp.Body.Close())
}

// small reads a blob that is kept in memory, and checks it.
func (b *blobs) small(ctx context.Context, d v1.Descriptor) ([]byte, error) {
	if d.Size <= 0 || d.Size > configBytesMax {
		return nil, &deniedError{fmt.Errorf("its configuration must have from 1 to %d bytes (got %d)", configBytesMax, d.Size)}
	}
	rc, err := b.open(ctx, d, 0)
	if err != nil {
		return nil, fmt.Errorf("read the image's configuration: %w", err)
	}
	defer rc.Close()
	raw, err := io.ReadAll(io.LimitReader(rc, d.Size+1))
	if err != nil {
		return nil, fmt.Errorf("read the image's configuration: %w", err)
	}
	if got, _, _ := v1.SHA256(bytes.NewReader(raw)); got != d.Digest {
		return nil, &deniedError{fmt.Errorf("the registry sent a configuration with digest %s for %s", got, d.Digest)}
	}
	return raw, nil
}
