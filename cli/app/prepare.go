package app

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/refusal"
)

// What a deployment adds to the settings before it plans.

// Source is where an app's image comes from.
type Source struct {
	Image     string // an image's name, or a directory with a Dockerfile; "" keeps the app's image
	Registry  string // where a directory's image is pushed
	PortGiven bool   // the user names the port, so the image's exposed port doesn't matter

	// For a directory:
	Dockerfile string // "": the directory's
	Platform   string // "": linux/amd64
	BuildArgs  string // each NAME=VALUE or NAME, separated by NUL
}

// SetImage builds the image if the source is a directory, and pins it to its digest in s.
func (d *Deployment) SetImage(ctx context.Context, s *Spec, src Source) (err error) {
	source := src.Image
	built := IsDir(source)
	repository := strings.TrimSuffix(src.Registry, "/") + "/" + d.Name
	if built {
		src.Dockerfile = cmp.Or(src.Dockerfile, dockerfile(source))
		if files := privateFiles(source, src.Dockerfile); len(files) > 0 {
			d.Hint("the build copies %s, and strangers' hosts can read the image: list them in .dockerignore, and use `joule secret import`", strings.Join(files, ", "))
		}
	}
	switch {
	case built && d.DryRun:
		s.PulledAt = ""
		s.Image, err = Unbuilt(repository)
		if err == nil && d.Old.Spec == nil && !src.PortGiven {
			d.Hint("a dry run builds nothing: the port will be the image's exposed port, if it has one")
		}
		return err
	case built:
		source, err = build(ctx, src, repository, d.Progress)
	default:
		err = d.Old.CheckImage(source)
	}
	if source == "" || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	found, err := ReadImage(ctx, source)
	if _, refused := errors.AsType[*Error](err); refused {
		return err
	}
	if found.Warning != "" {
		d.Hint("%s", found.Warning)
	}
	image, port := found.Pinned, found.Port
	s.PulledAt, s.Requires.ImageCUDA, s.Requires.LackedArch = "", found.CUDA, found.LackedArch
	s.Resize(func() { s.ImageBytes = found.Bytes })
	if !strings.Contains(image, "@") {
		s.PulledAt = time.Now().UTC().Format(time.RFC3339)
		if !errors.Is(err, errHostFile) {
			d.Hint("each host will resolve the tag itself, because this machine couldn't get the digest from the registry")
		}
	}
	if _, digest, pinned := strings.Cut(image, "@"); !built || !pinned || !strings.HasSuffix(s.Image, digest) { // else the build changed nothing
		s.Image = image
	}
	if d.Old.Spec == nil {
		s.Port = cmp.Or(port, s.Port)
	} else if port != 0 && port != s.Port && !src.PortGiven {
		d.Hint("the image exposes port %d, but the app keeps %d: --port changes that", port, s.Port)
	}
	return nil
}

// addPublicURL finds the address that the health check carries: the app's own domain, or the one at the gateways.
func (d *Deployment) addPublicURL(ctx context.Context, s *Spec) {
	s.PublicURL = ""
	if s.Health == "" {
		return
	}
	if d.Old.Running && d.Old.Spec.version() == s.version() && slices.Equal(d.Old.Spec.Domains, s.Domains) {
		s.PublicURL = d.Old.Spec.PublicURL // another value would replace the tasks
		return
	}
	if m, _ := d.metrics(ctx); len(m.GetJob().GetUrls()) > 0 && d.Old.Running && slices.Equal(d.Old.Spec.Domains, s.Domains) {
		s.PublicURL = m.Job.Urls[0]
		return
	}
	resp, _ := ask(ctx, d, settlement.ListServices, &joulev1.ListServicesRequest{Customer: d.Customer.Name})
	if len(resp.GetDomains()) == 0 {
		return
	}
	scheme, host := "https://", s.Name+"."+s.Namespace+"."+resp.Domains[0]
	if resp.Domains[0] == "localhost" {
		scheme = "http://"
	}
	if i := slices.IndexFunc(s.Domains, func(name string) bool { return !strings.HasPrefix(name, "*") }); i >= 0 {
		host = s.Domains[i]
	}
	s.PublicURL = scheme + host
}

// SecretsSuppliers checks that the secrets of s exist, and returns the suppliers that may have them all; none: any may.
func (d *Deployment) SecretsSuppliers(ctx context.Context, s *Spec) ([]string, error) {
	err := d.addSecrets(ctx, s)
	return s.Suppliers, err
}

// addSecrets checks that the app's secrets exist, and keeps it to the suppliers that may have them and its volumes.
func (d *Deployment) addSecrets(ctx context.Context, s *Spec) error {
	s.Suppliers, s.SecretsVersion = s.OnlySuppliers, 0
	if err := s.keepToVolumeSuppliers(); err != nil {
		return err
	}
	uses := maps.Collect(maps.All(s.Secrets))
	if s.AuthSecret != "" {
		uses["--auth-secret"] = s.AuthSecret
	}
	for _, m := range s.Models {
		if m.AuthSecret != "" {
			uses["the model at "+m.TaskPath] = m.AuthSecret
		}
	}
	if len(uses) == 0 {
		return nil
	}
	resp, err := ask(ctx, d, settlement.ListSecrets, &joulev1.ListSecretsRequest{Customer: d.Customer.Name})
	if err != nil {
		return err
	}
	for _, use := range slices.Sorted(maps.Keys(uses)) {
		i := slices.IndexFunc(resp.Secrets, func(secret *joulev1.Secret) bool { return secret.Name == uses[use] })
		if i < 0 { // the name isn't repeated: it may be a value that was typed in its place
			return hinted(refusal.ExitNotFound, "`joule secret set NAME` stores a secret; `joule secret list` lists the names", "the secret for %s doesn't exist", use)
		}
		if fault := resp.Secrets[i].Fault; fault != "" {
			return failure(refusal.ExitInvalid, "%s", fault)
		}
		s.SecretsVersion = max(s.SecretsVersion, resp.Secrets[i].Version)
		allowed := resp.Secrets[i].OnlySuppliers
		common, isAnyLeft := jobspec.CommonSuppliers(s.Suppliers, allowed)
		if !isAnyLeft {
			return failure(refusal.ExitInvalid, "no supplier is left: secret %s is only for %s, which --only-suppliers, a volume or another secret rules out", uses[use], strings.Join(allowed, ", "))
		}
		s.Suppliers = common
	}
	return nil
}
