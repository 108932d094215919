package client

import (
	"context"

	"connectrpc.com/connect"
)

// OnArchiveFetch calls notify after each answer for which the server read its archive.
func OnArchiveFetch(notify func()) Option {
	watch := func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			res, err := next(ctx, req)
			if err == nil && res.Header().Get("Joule-Archive-Bytes") != "" {
				notify()
			}
			return res, err
		}
	}
	return func(o *options) { o.watchers = append(o.watchers, connect.UnaryInterceptorFunc(watch)) }
}
