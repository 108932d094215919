package hostd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/hostapi"
)

// addSecrets puts the job's secrets into a copy of its request, so that task.json never has them.
// Servers give them only for an open lease, so it waits for paid.
func (t *task) addSecrets(ctx context.Context, req *hostapi.StartRequest, paid <-chan struct{}) error {
	private := slices.ContainsFunc(req.Models, func(m hostapi.Model) bool { return m.AuthSecret != "" })
	if len(req.Secrets) == 0 && req.AuthSecret == "" && !private {
		return nil
	}
	select {
	case <-paid:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, t.d.around.openWait)
	defer cancel()
	values, err := t.d.sessions.FetchSecrets(ctx, t.lease())
	if err != nil {
		return fmt.Errorf("secrets: %w", err)
	}
	req.Models = slices.Clone(req.Models)
	for i, m := range req.Models {
		req.Models[i].Token = values[m.AuthSecret]
		if m.AuthSecret != "" && values[m.AuthSecret] == "" {
			return fmt.Errorf("mount.auth_secret: the servers sent no value for %q: write the name out in the job, without ${…}", m.AuthSecret)
		}
	}
	env := map[string]string{}
	maps.Copy(env, req.Env)
	for variable, name := range req.Secrets {
		if env[variable] = values[name]; values[name] == "" {
			return fmt.Errorf("secrets: write the name out in the job, without ${…} (got %q)", name)
		}
	}
	if req.Env = env; req.AuthSecret != "" {
		user, password, ok := strings.Cut(values[req.AuthSecret], ":")
		if !ok {
			return fmt.Errorf("auth_secret: the value of %q must be USER:PASSWORD", req.AuthSecret)
		}
		req.Login = &hostapi.Login{Username: user, Password: password}
	}
	return nil
}
