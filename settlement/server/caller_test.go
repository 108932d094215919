package server

import (
	"context"

	"github.com/joulecloud/joule/settlement/access"
)

// AsOperator lets a test call handlers without HTTP.
func AsOperator(ctx context.Context) context.Context {
	return context.WithValue(ctx, callerKey{}, caller{id: access.Identity{Name: "ann", Role: access.Operator}})
}
