package nomad

import (
	"context"
	"fmt"
	"net/http"

	"github.com/hashicorp/nomad/api"
)

// The gateways share their ACME certificates as encrypted variables in Nomad's default namespace.
const acmePath = "joule/acme/"

// PutACMEEntry stores an encrypted entry, or with "" deletes it.
func (c *Client) PutACMEEntry(ctx context.Context, name, sealed string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	options := (&api.WriteOptions{Namespace: api.DefaultNamespace}).WithContext(ctx)
	if sealed == "" {
		_, err = c.api.Variables().Delete(acmePath+name, options)
	} else {
		_, _, err = c.api.Variables().Update(&api.Variable{Namespace: api.DefaultNamespace, Path: acmePath + name, Items: api.VariableItems{"sealed": sealed}}, options)
	}
	return acmeError(err)
}

// ACMEEntry reads an encrypted entry. It returns "" if there is none.
func (c *Client) ACMEEntry(ctx context.Context, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	var variable api.Variable // Variables().Read would report a refused token as a missing variable
	_, err := c.api.Raw().Query("/v1/var/"+acmePath+name, &variable, (&api.QueryOptions{Namespace: api.DefaultNamespace}).WithContext(ctx))
	if statusOf(err) == http.StatusNotFound {
		return "", nil
	}
	return variable.Items["sealed"], acmeError(err)
}

func acmeError(err error) error {
	if statusOf(err) == http.StatusForbidden {
		return fmt.Errorf("%w: the operator must grant it the variables at %s* (docs/guides/operator/nomad.md)", ErrForbidden, acmePath)
	}
	return callError(err, "gateways' certificates")
}
