package server

import (
	"context"
	"strconv"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/journal"
)

// reportFetches tells a caller how many bytes its answer took from the journal's archive.
func reportFetches(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		ctx, fetched := journal.CountFetches(ctx)
		res, err := next(ctx, req)
		if n := fetched.Load(); err == nil && n > 0 {
			res.Header().Set("Joule-Archive-Bytes", strconv.FormatInt(n, 10))
		}
		return res, err
	}
}
