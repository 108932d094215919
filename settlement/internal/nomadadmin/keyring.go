package nomadadmin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// rootKey is a key of Nomad's keyring. A snapshot of Nomad 1.6 has only its Meta, and the HTTP API neither
// returns nor accepts keys. Nomad's servers exchange them by RPC, and so does this package.
type rootKey struct {
	Meta struct {
		KeyID      string
		Algorithm  string
		CreateTime int64
		State      string
	}
	Key []byte
}

func (s *Servers) rootKeys(ctx context.Context, token string) ([]rootKey, error) {
	listed, _, err := s.API.Keyring().List(query(ctx))
	if err != nil {
		return nil, err
	}
	var keys []rootKey
	for _, meta := range listed {
		var reply struct{ Key *rootKey }
		err := s.call(ctx, "Keyring.Get", map[string]any{"KeyID": meta.KeyID, "AuthToken": token}, &reply)
		if err != nil {
			return nil, err
		}
		if reply.Key == nil {
			return nil, fmt.Errorf("key %s is missing", meta.KeyID)
		}
		keys = append(keys, *reply.Key)
	}
	return keys, nil
}

// addRootKey gives the leader a key, which the other servers then fetch.
func (s *Servers) addRootKey(ctx context.Context, token string, key rootKey) error {
	return s.call(ctx, "Keyring.Update", map[string]any{"RootKey": key, "AuthToken": token}, &struct{}{})
}

// The first byte of a connection to Nomad's RPC port selects its protocol.
const (
	protocolRPC = 0x01
	protocolTLS = 0x04
)

// Region is the region of the cluster's own Nomad. The names in its certificates contain it.
const Region = "global"

// call makes one RPC to Nomad's leader.
func (s *Servers) call(ctx context.Context, method string, args map[string]any, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	config, err := s.TLS()
	if err != nil {
		return err
	}
	var leader string
	if _, err := s.API.Raw().Query("/v1/status/leader", &leader, query(ctx)); err != nil {
		return err
	}
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", leader)
	if err != nil {
		return err
	}
	defer func() { _ = raw.Close() }()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	if _, err := raw.Write([]byte{protocolTLS}); err != nil {
		return err
	}
	conn := tls.Client(raw, config)
	if _, err := conn.Write([]byte{protocolRPC}); err != nil {
		return err
	}

	args["Region"] = Region
	handle := &codec.MsgpackHandle{}
	encoder := codec.NewEncoder(conn, handle)
	for _, part := range []any{map[string]any{"ServiceMethod": method, "Seq": 1}, args} {
		if err := encoder.Encode(part); err != nil {
			return err
		}
	}
	decoder := codec.NewDecoder(conn, handle)
	var response struct{ Error string }
	if err := decoder.Decode(&response); err != nil {
		return err
	}
	if response.Error != "" {
		return errors.New(response.Error)
	}
	return decoder.Decode(reply)
}
