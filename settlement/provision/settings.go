package provision

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2/hclwrite"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/backupkey"
)

// Settings is the part of a backup with which a bare machine becomes a server of the same cluster.
type Settings struct {
	Config      []byte            `json:"config"`       // server.hcl without the server's own keys
	Files       map[string][]byte `json:"files"`        // that Config names, by their paths
	ReceiptKeys map[string][]byte `json:"receipt_keys"` // files with the public keys of old receipts, by their names

	// Releases up to 0.5 don't record these.
	Servers  []string  `json:"servers,omitempty"`  // the URLs at which hosts know the servers
	Gateways []Gateway `json:"gateways,omitempty"` // the oldest first
}

// Gateway is a gateway's settings, as it has reported them.
type Gateway struct {
	Name        string            `json:"name"`
	Token       string            `json:"token"` // the name of its token
	FirstSeen   time.Time         `json:"first_seen"`
	Coordinates []float64         `json:"coordinates,omitempty"`
	Config      []byte            `json:"config"`          // see PackGateway
	Files       map[string][]byte `json:"files,omitempty"` // that Config names, by their paths
}

// Parse returns the gateway's configuration.
func (g *Gateway) Parse() (Config, error) { return parseConfig("the backup's gateway.hcl", g.Config) }

const settingsPurpose = "joule settings backup v1"

// ErrWrongKey means that a backup's settings were encrypted with another recovery key.
var ErrWrongKey = errors.New("the backup was made with another recovery key")

// Seal encrypts the settings. The recovery key is the content of the servers' secrets_key_file.
func (s *Settings) Seal(recoveryKey string) ([]byte, error) {
	aead, err := backupkey.Cipher(recoveryKey, settingsPurpose)
	if err != nil {
		return nil, err
	}
	plain, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, plain, nil), nil
}

// OpenSettings is the inverse of Seal.
func OpenSettings(sealed []byte, recoveryKey string) (*Settings, error) {
	aead, err := backupkey.Cipher(recoveryKey, settingsPurpose)
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, ErrWrongKey
	}
	var s Settings
	if err := json.Unmarshal(plain, &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// Parse returns the configuration.
func (s *Settings) Parse() (Config, error) { return parseConfig("the backup's server.hcl", s.Config) }

// ServerFiles returns the settings as an invited server would get them, without a certificate.
func (s *Settings) ServerFiles() *joulev1.ServerFiles {
	return &joulev1.ServerFiles{Config: s.Config, Files: maps.Clone(s.Files)}
}

// Differences names the keys that two configurations set differently, such as "fines.mode". It leaves out
// a server's own keys, and the paths of files.
func (c Config) Differences(other Config) (keys []string) {
	ours, theirs := map[string]string{}, map[string]string{}
	flatten(c.file.Body(), "", ours)
	flatten(other.file.Body(), "", theirs)
	for _, key := range slices.Concat(slices.Collect(maps.Keys(ours)), slices.Collect(maps.Keys(theirs))) {
		if ours[key] != theirs[key] && !slices.Contains(ownKeys, key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func flatten(body *hclwrite.Body, prefix string, into map[string]string) {
	for key, attribute := range body.Attributes() {
		value := strings.TrimSpace(string(attribute.Expr().BuildTokens(nil).Bytes()))
		if strings.HasSuffix(key, "_file") {
			value = "a file"
		}
		into[prefix+key] += value // a block may be repeated
	}
	for _, block := range body.Blocks() {
		name := strings.Join(append([]string{block.Type()}, block.Labels()...), ".")
		flatten(block.Body(), prefix+name+".", into)
	}
}

// RestoreMarker is the file in data_dir by which `joule server restore` tells a new server to leave its ledger
// empty, since a backup can only be restored into an empty one.
const RestoreMarker = "made-for-restore"
