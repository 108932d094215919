package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/joulecloud/joule/internal/model"
)

// listParts asks a model's origin what there is to download.
func (s *Store) listParts(ctx context.Context, f *flight, source model.Source, m *Model) (parts []modelPart, _ error) {
	list := s.cfg.hubParts
	switch source.Kind {
	case model.Artifact:
		list = s.cfg.artifactParts
	case model.File:
		list = s.cfg.urlPart
	}
	err := s.retryBriefly(ctx, f, func() (err error) {
		parts, err = list(ctx, source, m)
		return err
	})
	return parts, err
}

// retryBriefly repeats a request while its failure may pass, and the pull has time.
func (s *Store) retryBriefly(ctx context.Context, f *flight, request func() error) error {
	wait := s.retry
	for try := 1; ; try++ {
		err := request()
		if err == nil || !IsTransient(err) {
			return err
		}
		pause := wait
		if busy, ok := errors.AsType[*busyError](err); ok {
			pause = max(pause, busy.after)
		} else if try >= triesInVain {
			return err
		}
		if !f.backOff(ctx, pause, err) {
			return err
		}
		wait = min(2*wait, retryWaitMax*s.retry)
	}
}

// originAt returns a client for a hub or a file's server, if the supplier allows downloads from there.
func (c *Config) originAt(u *url.URL, token string) (model.Origin, error) {
	if err := c.permittedHost(u.Host); err != nil {
		return model.Origin{}, &deniedError{err}
	}
	if token != "" && u.Scheme != "https" && !c.listed(u.Host) {
		return model.Origin{}, &deniedError{errors.New("a token is only sent over HTTPS")}
	}
	return model.Origin{Transport: newGuard(c, u.Host), Token: strings.TrimSpace(token)}, nil
}

// classifyStatus is classify for a hub or a file's server.
func classifyStatus(err error) error {
	status, ok := errors.AsType[*model.StatusError](err)
	switch {
	case !ok:
		return err
	case status.Code >= http.StatusInternalServerError, status.Code == http.StatusRequestTimeout:
		return &transport.Error{StatusCode: status.Code}
	}
	return &deniedError{err}
}

// opener returns the function that downloads a URL from a byte on.
func opener(o model.Origin, address string) func(context.Context, int64) (io.ReadCloser, error) {
	return func(ctx context.Context, from int64) (io.ReadCloser, error) {
		byteRange := ""
		if from > 0 {
			byteRange = fmt.Sprint(from, "-")
		}
		resp, err := o.Get(context.WithValue(ctx, blobKey{}, true), address, byteRange)
		if err != nil {
			return nil, classifyStatus(err)
		}
		if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
			return nil, errors.Join(&deniedError{&model.StatusError{Code: resp.StatusCode}}, resp.Body.Close())
		}
		if from > 0 && !strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", from)) {
			return nil, errors.Join(errNoRange, resp.Body.Close())
		}
		return resp.Body, nil
	}
}

// filePart describes a file with a SHA-256. origin is what decides who may read it, such as a repository.
func filePart(path, digest string, size int64, origin string) modelPart {
	from := hashOf(origin)
	return modelPart{path: path, layerSource: layerSource{
		diffID: "file-" + digest, digest: digest, size: size, partial: digest + "-" + from[:32], origin: from, label: fmt.Sprintf("file %q", path),
	}}
}

func (c *Config) hubParts(ctx context.Context, source model.Source, m *Model) (parts []modelPart, _ error) {
	hub, err := model.Endpoint(m.Endpoint)
	if err != nil {
		return nil, err
	}
	o, err := c.originAt(hub, m.Token)
	if err != nil {
		return nil, err
	}
	_, files, err := o.List(context.WithValue(ctx, blobKey{}, true), hub, source, m.Include)
	if err != nil {
		return nil, classifyStatus(err)
	}
	for _, f := range files {
		p := filePart(f.Path, cmp.Or(f.SHA256, f.GitSHA1), f.Size, "hub "+hub.String()+"/"+source.Location)
		if f.SHA256 == "" { // SHA-1 has collisions, so repositories don't share such a file
			p.git, p.diffID = true, "git-"+p.partial
		}
		p.open = opener(o, f.URL)
		parts = append(parts, p)
	}
	return parts, nil
}

// urlPart asks for a file's first byte to learn its size, since signed URLs refuse HEAD.
func (c *Config) urlPart(ctx context.Context, source model.Source, m *Model) ([]modelPart, error) {
	u, err := url.Parse(source.Location)
	if err != nil {
		return nil, err
	}
	o, err := c.originAt(u, m.Token)
	if err != nil {
		return nil, err
	}
	resp, err := o.Get(ctx, source.Location, "0-0")
	if err != nil {
		return nil, classifyStatus(err)
	}
	_ = resp.Body.Close()
	size := resp.ContentLength
	if resp.StatusCode == http.StatusPartialContent {
		_, total, _ := strings.Cut(resp.Header.Get("Content-Range"), "/")
		size, err = strconv.ParseInt(total, 10, 48)
	}
	if err != nil || size < 0 {
		return nil, errors.New("its server doesn't say how large the file is")
	}
	p := filePart(source.Name(), source.SHA256, size, "url "+source.Location)
	p.open = opener(o, source.Location)
	return []modelPart{p}, nil
}

// artifactParts reads a ModelPack artifact. It also takes the layers of ORAS and of plain images.
func (c *Config) artifactParts(ctx context.Context, source model.Source, m *Model) (parts []modelPart, _ error) {
	ref, err := ParseRef(source.Location)
	if err != nil {
		return nil, err
	}
	if ref.registry == nil {
		return nil, fmt.Errorf("must be in a registry (got %q)", source.Location)
	}
	if err := c.permitted(ref.registry.Context().Registry); err != nil {
		return nil, &deniedError{err}
	}
	if m.Token != "" {
		user, password, _ := strings.Cut(m.Token, ":")
		ref = ref.With(Login{Username: user, Password: password})
	}
	r, tr, err := c.connect(ctx, ref)
	if err != nil {
		return nil, err
	}
	manifest, err := c.artifactManifest(r, []remote.Option{remote.WithContext(ctx), remote.WithTransport(tr)})
	if err != nil {
		return nil, err
	}
	repo := &blobs{client: &http.Client{Transport: tr}, repo: r.Context()}
	for _, d := range manifest.Layers {
		p, err := artifactPart(d, "oci "+r.Context().Name())
		if err != nil {
			return nil, err
		}
		p.open = func(ctx context.Context, from int64) (io.ReadCloser, error) { return repo.open(ctx, d, from) }
		if p.archive || source.Includes(m.Include, p.path) {
			parts = append(parts, p)
		}
	}
	return parts, model.CheckCount(len(parts))
}

func (c *Config) artifactManifest(r name.Reference, how []remote.Option) (*v1.Manifest, error) {
	desc, err := describe(r, how...)
	if err != nil {
		return nil, err
	}
	_, raw, err := c.ownManifest(r.Context(), desc, how)
	if err != nil {
		return nil, err
	}
	return v1.ParseManifest(strings.NewReader(string(raw)))
}

func artifactPart(d v1.Descriptor, origin string) (modelPart, error) {
	if err := checkHash(d.Digest); err != nil {
		return modelPart{}, err
	}
	if d.Size < 0 {
		return modelPart{}, fmt.Errorf("layer %s has size %d", d.Digest, d.Size)
	}
	title := d.Annotations["org.opencontainers.image.title"]
	path := cmp.Or(d.Annotations["org.cncf.model.filepath"], d.Annotations["org.cnai.model.filepath"], title)
	p := filePart(path, d.Digest.Hex, d.Size, origin)
	// ORAS calls every file a tar layer, and marks those that really are.
	plainORAS := title != "" && strings.HasPrefix(string(d.MediaType), "application/vnd.oci.") && d.Annotations["io.deis.oras.content.unpack"] != "true"
	if strings.Contains(string(d.MediaType), ".tar") && !plainORAS {
		p.path, p.archive, p.diffID, p.label = "", true, "tar-"+d.Digest.Hex, "layer "+d.Digest.String()
		return p, nil
	}
	if path == "" {
		return p, fmt.Errorf("layer %s has no annotation org.cncf.model.filepath", d.Digest)
	}
	return p, model.CheckPath(path)
}
