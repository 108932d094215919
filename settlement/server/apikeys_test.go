package server_test

import (
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A gateway from before API keys would open such a service to everybody.
func TestOldGatewaysDontGetServicesWithKeys(t *testing.T) {
	f := start(t)
	f.world()
	f.serveWith(func(s *nomad.Service) { s.RequireKey = true })
	hello := helloOf("new")
	hello.ChecksKeys = true
	f.follow("", hello).await("the service", func(m *joulev1.FollowResponse) bool { return len(m.Services) > 0 && m.Services[0].RequireKey })
	f.follow("", helloOf("old")).await("the whole list", func(m *joulev1.FollowResponse) bool {
		if len(m.Services) > 0 {
			t.Errorf("the old gateway got %v", m.Services)
		}
		return m.Whole
	})
}
