package daemon

import (
	"fmt"
	"path/filepath"

	"github.com/joulecloud/joule/settlement/secrets"
	"github.com/joulecloud/joule/settlement/tasklog"
)

// secretsKey reads the key of customers' secrets; nil if there is none.
func (c *Config) secretsKey() (key *secrets.Key, err error) {
	if c.SecretsKeyFile != "" {
		var text string
		if text, err = readSecret("secrets_key_file", c.SecretsKeyFile); err != nil {
			return nil, err
		}
		if key, err = secrets.NewKey(text); err != nil {
			return nil, fmt.Errorf("secrets_key_file: %s: %w", c.SecretsKeyFile, err)
		}
	}
	return key, nil
}

func (c *Config) openTaskLogs() (*tasklog.Store, error) {
	return tasklog.Open(filepath.Join(c.DataDir, "tasklogs"), int64(c.TaskLogsMiB)<<20)
}
