package plugin

import (
	"fmt"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/secrets"
)

// AppKeys are the keys for secrets and kept output.
type AppKeys struct {
	Secrets    []string `codec:"secrets"`
	AuthSecret string   `codec:"auth_secret"`
	LogKeep    string   `codec:"log_keep"`
}

func (k *AppKeys) addTo(req *hostapi.StartRequest) (err error) {
	if req.LogKeep, err = parseSize(k.LogKeep); err != nil || req.LogKeep != 0 && (req.LogKeep < 64<<10 || req.LogKeep > 64<<20) {
		return fmt.Errorf(`log_keep: must be 0, or a size from "64k" to "64m" (got %q)`, k.LogKeep)
	}
	req.AuthSecret = k.AuthSecret
	if k.AuthSecret != "" {
		if err := secrets.CheckName(k.AuthSecret); err != nil {
			return fmt.Errorf("auth_secret: %w", err)
		}
	}
	for i, entry := range k.Secrets {
		variable, name, err := secrets.ParseUse(entry)
		if err != nil {
			return fmt.Errorf("secrets[%d]: %w", i, err)
		}
		if req.Secrets == nil {
			req.Secrets = map[string]string{}
		}
		req.Secrets[variable] = name
	}
	return nil
}
