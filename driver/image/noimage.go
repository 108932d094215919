package image

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// noImageError says in plain words why a registry gives no image of that name.
type noImageError struct {
	message string
	status  int   // of HTTP
	err     error // the registry's answer
}

func (e *noImageError) Error() string { return e.message }

// RegistryStatus lets hostd tell a wrong name from a refusal of this host.
func (e *noImageError) RegistryStatus() int { return e.status }

func (e *noImageError) Unwrap() error { return e.err }

// explainNoImage replaces a registry's error for a wrong name or a missing login by a
// readable one. Registries answer with codes, and many say "unauthorized" for both.
func explainNoImage(ref name.Reference, err error) error {
	var answer *transport.Error
	if !errors.As(err, &answer) {
		return err
	}
	registry := ref.Context().RegistryStr()
	code := answer.StatusCode
	for _, d := range answer.Errors {
		switch d.Code {
		case transport.ManifestUnknownErrorCode, transport.NameUnknownErrorCode:
			code = http.StatusNotFound
		case transport.UnauthorizedErrorCode, transport.DeniedErrorCode:
			code = http.StatusUnauthorized
		}
	}
	switch code {
	case http.StatusNotFound:
		return &noImageError{fmt.Sprintf("%s has no image %s %s: check the name, and its tag or digest",
			registry, ref.Context().RepositoryStr(), ref.Identifier()), http.StatusNotFound, err}
	case http.StatusUnauthorized, http.StatusForbidden:
		return &noImageError{fmt.Sprintf("%s refuses it (%d): there is no such image, or it takes a login that may read it (auth in the task's config, or the supplier's)",
			registry, answer.StatusCode), answer.StatusCode, err}
	}
	return err
}
