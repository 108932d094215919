package server

import (
	"cmp"
	"context"
	"path"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

const settlementPrefix = "/" + joulev1connect.SettlementServiceName + "/"

// rule says who may call a procedure. The zero value lets nobody in.
type rule struct {
	grants    []grant
	reads     bool // it changes nothing, and may take a while
	tokenless bool // the handler identifies its caller
}

// grant lets a role call a procedure.
type grant struct {
	role  access.Role
	scope scope // nil: with any request
}

func (g grant) where(s scope) grant { return grant{role: g.role, scope: s} }

func reads(grants ...grant) rule { return rule{grants: grants, reads: true} }

func changes(grants ...grant) rule { return rule{grants: grants} }

// byPath turns rules by service and procedure into rules by the path of a request.
func byPath(services map[string]map[string]rule) map[string]rule {
	paths := map[string]rule{}
	for service, procedures := range services {
		for name, r := range procedures {
			paths["/"+service+"/"+name] = r
		}
	}
	paths[jobMetricsPath] = paths[joulev1connect.SettlementServiceGetJobMetricsProcedure]
	return paths
}

// accessInterceptor lets those through whom the rules let.
type accessInterceptor struct{ s *Server }

func (i accessInterceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if err := i.s.allow(ctx, req.Spec().Procedure, req.Any()); err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}

func (i accessInterceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (i accessInterceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if err := i.s.allow(ctx, conn.Spec().Procedure, nil); err != nil {
			return err
		}
		return next(ctx, conn)
	}
}

// allow checks a request against the rules; it may fill in whose it is.
func (s *Server) allow(ctx context.Context, procedure string, req any) error {
	c, r := callerOf(ctx), rules[procedure]
	if err := c.checkWeb(procedure); err != nil {
		return err
	}
	if r.tokenless {
		return nil
	}
	if c.id.Role == access.Nobody {
		return cmp.Or(c.refused, unauthenticated("a token is needed"))
	}
	for _, g := range r.grants {
		if !c.hasRole(g.role) {
			continue
		}
		if g.scope == nil {
			return nil
		}
		return g.scope(ctx, s, req, c.id.Subject)
	}
	return forbidden("%s is not for %ss", path.Base(procedure), c.id.Role)
}

// hasRole reports whether the caller has a role. On a server without any tokens, a gateway on the same
// machine can't be told from its operator.
func (c *caller) hasRole(role access.Role) bool {
	isLocal := c.id == local && c.token == [32]byte{} && c.web.ID == 0
	return c.id.Role == role || isLocal && role == access.Gateway
}
