package app

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/refusal"
)

// What a deployment adds to the settings before it plans.

// Source is where an app's image comes from.
type Source struct {
	Image     string // an image's name, or a directory with a Dockerfile; "" keeps the app's image
	Registry  string // where a directory's image is pushed
	PortGiven bool   // the user names the port, so the image's exposed port doesn't matter
}

// SetImage builds the image if the source is a directory, and pins it to its digest in s.
func (d *Deployment) SetImage(ctx context.Context, s *Spec, src Source) (err error) {
	source := src.Image
	built := IsDir(source)
	repository := strings.TrimSuffix(src.Registry, "/") + "/" + d.Name
	switch {
	case built && d.DryRun:
		s.PulledAt = ""
		s.Image, err = Unbuilt(repository)
		if err == nil && d.Old.Spec == nil && !src.PortGiven {
			d.Hint("a dry run builds nothing: the port will be the image's exposed port, if it has one")
		}
		return err
	case built:
		source, err = Build(ctx, source, repository, d.Progress)
	default:
		err = d.Old.CheckImage(source)
	}
	if source == "" || err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, d.Timeout)
	defer cancel()
	image, found, err := resolve(ctx, source)
	if _, refused := errors.AsType[*Error](err); refused {
		return err
	}
	port := 0
	s.PulledAt, s.ImageBytes = "", 0
	if err == nil {
		port, s.ImageBytes = exposedPort(found), layerBytes(found)
	}
	if !strings.Contains(image, "@") {
		s.PulledAt = time.Now().UTC().Format(time.RFC3339)
		d.Hint("each host will resolve the tag itself, because this machine couldn't get the digest from the registry: %v", err)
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

// SecretsSuppliers checks that the secrets of s exist, and returns the suppliers that may have them all; none: any may.
func (d *Deployment) SecretsSuppliers(ctx context.Context, s *Spec) ([]string, error) {
	err := d.addSecrets(ctx, s)
	return s.Suppliers, err
}

// addSecrets checks that the app's secrets exist, and keeps it to the suppliers that may have them.
func (d *Deployment) addSecrets(ctx context.Context, s *Spec) error {
	s.Suppliers, s.SecretsVersion = s.OnlySuppliers, 0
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
		switch allowed := resp.Secrets[i].OnlySuppliers; {
		case len(s.Suppliers) == 0:
			s.Suppliers = allowed
		case len(allowed) > 0:
			s.Suppliers = slices.DeleteFunc(slices.Clone(s.Suppliers), func(name string) bool { return !slices.Contains(allowed, name) })
			if len(s.Suppliers) == 0 {
				return failure(refusal.ExitInvalid, "no supplier is left: secret %s is only for %s, which --only-suppliers or another secret rules out", uses[use], strings.Join(allowed, ", "))
			}
		}
	}
	return nil
}
