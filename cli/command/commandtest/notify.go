package commandtest

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// TestReceiver implements the API. Every receiver takes the message.
func (s *Server) TestReceiver(ctx context.Context, req *joulev1.TestReceiverRequest) (*joulev1.TestReceiverResponse, error) {
	defer s.mu.Unlock()
	return &joulev1.TestReceiverResponse{}, s.enter(ctx, "TestReceiver", req)
}
