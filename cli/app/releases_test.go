package app

import (
	"strings"
	"testing"
)

func TestReleasesForgetAValueThatBecameASecret(t *testing.T) {
	list := trimReleases([]Release{
		{Number: 1, Spec: &Spec{Env: map[string]string{"PASSWORD": "hunter2", "COLOUR": "red"}}},
		{Number: 2, Spec: &Spec{Secrets: map[string]string{"PASSWORD": "db"}}},
	})
	if text := encode(list); strings.Contains(text, "hunter2") || !strings.Contains(text, "red") || list[0].Spec.Secrets["PASSWORD"] != "db" {
		t.Errorf("got %s", text)
	}
}
