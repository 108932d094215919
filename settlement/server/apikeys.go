package server

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/textfile"
)

// APIKeyStore keeps the hashes of customers' API keys.
type APIKeyStore interface {
	CreateAPIKey(ctx context.Context, namespace string, k nomad.APIKey) error
	APIKey(ctx context.Context, namespace, name string) (nomad.APIKey, error)
	APIKeys(ctx context.Context, namespace string) ([]nomad.APIKey, error)
	DeleteAPIKey(ctx context.Context, namespace, name string) error
}

const (
	apiKeyPrefix         = "jk-" // lets secret scanners find a leaked key
	requestsPerMinuteMax = 6_000_000
)

// apiKeysNamespace returns where a customer's API keys are.
func (s *Server) apiKeysNamespace(ctx context.Context, customer string) (string, error) {
	c, err := s.customerByName(ctx, customer)
	if err == nil && s.cfg.APIKeys == nil {
		err = refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "this server keeps no API keys")
	}
	return c.Namespace, err
}

func apiKeyError(name string, err error) error {
	switch {
	case errors.Is(err, nomad.ErrNoAPIKey):
		return notFound("API key %q", name)
	case errors.Is(err, nomad.ErrAPIKeyExists):
		return refuse(joulev1.ErrorReason_ERROR_REASON_EXISTS, "API key %q exists: revoke it, or choose another name", name)
	}
	return fromNomad(err)
}

func describeAPIKey(k *nomad.APIKey) *joulev1.ApiKey {
	return &joulev1.ApiKey{Name: k.Name, Job: k.Job, RequestsPerMinute: k.PerMinute, CreatedUnixMs: k.CreatedUnixMs, CreatedBy: k.CreatedBy}
}

func checkNewAPIKey(r *joulev1.CreateApiKeyRequest) error {
	if err := secrets.CheckName(r.Name); err != nil {
		return invalid("name: %v", err)
	}
	if err := textfile.CheckPasted("job", r.Job); err != nil {
		return invalid("%v", err)
	}
	if len(r.Job) > ledger.NomadNameBytesMax {
		return invalid("job: want at most %d bytes, got %d", ledger.NomadNameBytesMax, len(r.Job))
	}
	if r.RequestsPerMinute > requestsPerMinuteMax {
		return invalid("requests_per_minute: want at most %d, got %d", requestsPerMinuteMax, r.RequestsPerMinute)
	}
	return nil
}

// CreateApiKey implements SettlementServiceHandler.
func (s *Server) CreateApiKey(ctx context.Context, r *joulev1.CreateApiKeyRequest) (*joulev1.CreateApiKeyResponse, error) { //nolint:revive,staticcheck // the procedure's name
	if err := checkNewAPIKey(r); err != nil {
		return nil, err
	}
	namespace, err := s.apiKeysNamespace(ctx, r.Customer)
	if err != nil {
		return nil, err
	}
	existing, err := s.cfg.APIKeys.APIKeys(ctx, namespace)
	if err != nil {
		return nil, fromNomad(err)
	}
	if len(existing) >= nomad.APIKeysMax {
		return nil, invalid("name: customer %q has %d API keys, which is the limit: revoke one first", r.Customer, len(existing))
	}
	secret := apiKeyPrefix + strings.ToLower(rand.Text())
	k := nomad.APIKey{Name: r.Name, Hash: sha256.Sum256([]byte(secret)), Job: r.Job, PerMinute: r.RequestsPerMinute, CreatedUnixMs: s.now().UnixMilli(),
		CreatedBy: callerOf(ctx).id.Name}
	if err := s.cfg.APIKeys.CreateAPIKey(ctx, namespace, k); err != nil {
		return nil, apiKeyError(r.Name, err)
	}
	s.log.InfoContext(ctx, "API key created", "customer", r.Customer, "name", r.Name, "by", callerOf(ctx).id.Name)
	return &joulev1.CreateApiKeyResponse{ApiKey: describeAPIKey(&k), Secret: secret}, nil
}

// RevokeApiKey implements SettlementServiceHandler.
func (s *Server) RevokeApiKey(ctx context.Context, r *joulev1.RevokeApiKeyRequest) (*joulev1.ApiKey, error) { //nolint:revive,staticcheck // the procedure's name
	if err := secrets.CheckName(r.Name); err != nil {
		return nil, invalid("name: %v", err)
	}
	namespace, err := s.apiKeysNamespace(ctx, r.Customer)
	if err != nil {
		return nil, err
	}
	k, err := s.cfg.APIKeys.APIKey(ctx, namespace, r.Name)
	if err == nil {
		err = s.cfg.APIKeys.DeleteAPIKey(ctx, namespace, r.Name)
	}
	if err != nil {
		return nil, apiKeyError(r.Name, err)
	}
	s.log.InfoContext(ctx, "API key revoked", "customer", r.Customer, "name", r.Name, "by", callerOf(ctx).id.Name)
	return describeAPIKey(&k), nil
}

// ListApiKeys implements SettlementServiceHandler.
func (s *Server) ListApiKeys(ctx context.Context, r *joulev1.ListApiKeysRequest) (*joulev1.ListApiKeysResponse, error) { //nolint:revive,staticcheck // the procedure's name
	namespace, err := s.apiKeysNamespace(ctx, r.Customer)
	if err != nil {
		return nil, err
	}
	keys, err := s.cfg.APIKeys.APIKeys(ctx, namespace)
	if err != nil {
		return nil, fromNomad(err)
	}
	loads := s.apiKeyLoads(namespace)
	out := &joulev1.ListApiKeysResponse{}
	for _, k := range keys {
		described := describeAPIKey(&k)
		for _, l := range loads {
			if l.Name == k.Name && l.CreatedUnixMs == k.CreatedUnixMs {
				described.Requests += l.Requests
				described.Limited += l.Limited
			}
		}
		out.ApiKeys = append(out.ApiKeys, described)
	}
	return out, nil
}

// apiKeyLoads returns what each gateway has counted for each key of a namespace's services.
func (s *Server) apiKeyLoads(namespace string) (loads []*joulev1.KeyLoad) {
	if s.cfg.Services == nil {
		return nil
	}
	list, _, _ := s.cfg.Services.Services()
	gs := &s.followers.gateways
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, v := range list {
		if v.Namespace != namespace {
			continue
		}
		for _, g := range gs.known {
			loads = append(loads, g.loads[uint32(v.Pool)].GetKeys()...)
		}
	}
	return loads
}

// forGateway is apiService with the hashes of the service's keys, which only gateways get.
func forGateway(v *services.Service) *joulev1.Service {
	out := apiService(v)
	out.KeysVersion = v.APIKeysVersion
	for _, k := range v.APIKeys {
		out.Keys = append(out.Keys, &joulev1.ServiceKey{Name: k.Name, Sha256: k.Hash[:], RequestsPerMinute: k.PerMinute, CreatedUnixMs: k.CreatedUnixMs})
	}
	return out
}

// withoutKeyed leaves out the services that require a key. An older gateway would open them to everybody.
func withoutKeyed(list []*services.Service) []*services.Service {
	return slices.DeleteFunc(slices.Clone(list), func(v *services.Service) bool { return v.RequireKey })
}
