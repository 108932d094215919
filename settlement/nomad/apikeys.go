package nomad

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// The hashes of API keys are Nomad variables in their customer's namespace, beside its secrets.
const apiKeysPath = "joule/keys/"

// APIKeysMax is how many API keys a customer may have.
const APIKeysMax = 200

// Errors of API keys.
var (
	ErrNoAPIKey     = errors.New("no such API key")
	ErrAPIKeyExists = errors.New("the API key exists")
)

// APIKey lets users call a customer's services that require a key.
type APIKey struct {
	Name          string
	Hash          [sha256.Size]byte
	Job           string // the only job that accepts it; "": all
	PerMinute     uint32 // 0: no rate limit
	CreatedUnixMs int64
	CreatedBy     string // a token or login; "": unknown
}

func apiKeyError(err error) error {
	switch statusOf(err) {
	case http.StatusNotFound:
		return ErrNoAPIKey
	case http.StatusForbidden:
		return fmt.Errorf("%w: the operator must grant it the variables at %s* (docs/guides/operator/nomad.md)", ErrForbidden, apiKeysPath)
	}
	return callError(err, "API keys")
}

// CreateAPIKey stores a key, unless its name is taken.
func (c *Client) CreateAPIKey(ctx context.Context, namespace string, k APIKey) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	v := &api.Variable{Namespace: namespace, Path: apiKeysPath + k.Name,
		Items: api.VariableItems{"sha256": hex.EncodeToString(k.Hash[:]), "job": k.Job, "per_minute": fmt.Sprint(k.PerMinute), "created_by": k.CreatedBy}}
	_, _, err := c.api.Variables().CheckedCreate(v, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx))
	if errors.As(err, new(api.ErrCASConflict)) {
		return ErrAPIKeyExists
	}
	return apiKeyError(err)
}

// APIKey reads a key. A variable that isn't a valid key counts as missing.
func (c *Client) APIKey(ctx context.Context, namespace, name string) (APIKey, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	var v api.Variable // Variables().Read would report a refused token as a missing variable
	_, err := c.api.Raw().Query("/v1/var/"+apiKeysPath+name, &v, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	if err != nil {
		return APIKey{}, apiKeyError(err)
	}
	hash, hashErr := hex.DecodeString(v.Items["sha256"])
	rate, rateErr := strconv.ParseUint(v.Items["per_minute"], 10, 32)
	if hashErr != nil || rateErr != nil || len(hash) != sha256.Size {
		return APIKey{}, ErrNoAPIKey
	}
	return APIKey{Name: name, Hash: [sha256.Size]byte(hash), Job: v.Items["job"], PerMinute: uint32(rate), CreatedUnixMs: v.CreateTime / 1e6, CreatedBy: v.Items["created_by"]}, nil
}

// APIKeys lists a namespace's keys in alphabetical order.
func (c *Client) APIKeys(ctx context.Context, namespace string) ([]APIKey, error) {
	listCtx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	list, _, err := c.api.Variables().PrefixList(apiKeysPath, (&api.QueryOptions{Namespace: namespace, PerPage: 2 * APIKeysMax}).WithContext(listCtx))
	if err != nil {
		return nil, apiKeyError(err)
	}
	var keys []APIKey
	for _, v := range list {
		k, err := c.APIKey(ctx, namespace, strings.TrimPrefix(v.Path, apiKeysPath))
		if err == nil {
			keys = append(keys, k)
		} else if !errors.Is(err, ErrNoAPIKey) {
			return nil, err
		}
	}
	return keys, nil
}

// DeleteAPIKey removes a key.
func (c *Client) DeleteAPIKey(ctx context.Context, namespace, name string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	_, err := c.api.Variables().Delete(apiKeysPath+name, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx))
	return apiKeyError(err)
}

// APIKeyWatch follows all customers' API keys. It isn't safe for concurrent use.
type APIKeyWatch struct {
	c     *Client
	index uint64
	known map[keyVersion]APIKey
}

type keyVersion struct {
	namespace, path string
	index           uint64
}

// WatchAPIKeys returns a watch that has asked nothing yet.
func (c *Client) WatchAPIKeys() *APIKeyWatch { return &APIKeyWatch{c: c} }

// Next waits until a key may have changed, and returns all keys by namespace, with the Raft index of that
// list, which is at least 1. It reads only the keys that have changed.
func (w *APIKeyWatch) Next(ctx context.Context) (keys map[string][]APIKey, index uint64, _ error) {
	listCtx, cancel := context.WithTimeout(ctx, watchWait+w.c.timeout)
	defer cancel()
	opts := &api.QueryOptions{Namespace: api.AllNamespacesNamespace, WaitIndex: w.index, WaitTime: watchWait}
	w.index = 0 // after a failure, the next call doesn't wait
	list, meta, err := w.c.api.Variables().PrefixList(apiKeysPath, opts.WithContext(listCtx))
	if err != nil {
		return nil, 0, apiKeyError(err)
	}
	slices.SortFunc(list, func(a, b *api.VariableMetadata) int { return strings.Compare(a.Path, b.Path) })
	keys = map[string][]APIKey{}
	known := make(map[keyVersion]APIKey, len(list))
	for _, v := range list {
		if len(keys[v.Namespace]) >= 2*APIKeysMax {
			continue
		}
		version := keyVersion{v.Namespace, v.Path, v.ModifyIndex}
		k, ok := w.known[version]
		if !ok {
			k, err = w.c.APIKey(ctx, v.Namespace, strings.TrimPrefix(v.Path, apiKeysPath))
			if errors.Is(err, ErrNoAPIKey) {
				continue
			}
			if err != nil {
				return nil, 0, err
			}
		}
		known[version] = k
		keys[v.Namespace] = append(keys[v.Namespace], k)
	}
	w.index, w.known = max(meta.LastIndex, 1), known
	return keys, w.index, nil
}
