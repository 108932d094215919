package apps

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/internal/postgres"
)

func TestADatabaseRefusesATemporaryKey(t *testing.T) {
	for name, value := range map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "token", "AWS_CA_BUNDLE": ""} {
		t.Setenv(name, value)
	}
	if _, err := readDatabaseKey(&postgres.Database{}); err == nil || !strings.Contains(err.Error(), "AWS_SESSION_TOKEN") {
		t.Errorf("with a token: got %v", err)
	}
	t.Setenv("AWS_SESSION_TOKEN", "")
	if key, err := readDatabaseKey(&postgres.Database{}); err != nil || key["bucket_key"] != "id" {
		t.Errorf("without one: got %v, %v", key, err)
	}
}
