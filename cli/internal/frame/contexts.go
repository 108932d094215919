package frame

import (
	"cmp"
	"errors"
	"os"
	"strings"

	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const HintContexts = "`joule login` lists the contexts; `joule login URL --context NAME` saves one"

// Contexts returns the saved logins.
func (in *Invocation) Contexts() contexts.Store { return contexts.Store(in.Deps.ConfigDir) }

// OnCommandLine reports whether a global flag was typed, rather than taken from its variable.
func (in *Invocation) OnCommandLine(flag string) bool {
	return in.CLI.IsSet(flag) && in.CLI.String(flag) != os.Getenv("JOULE_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_")))
}

// applyContext fills the global flags from a saved context, once. A named context overrides
// the variables. The current one applies only if nothing names a server, so its token never
// goes to another cluster.
func (in *Invocation) applyContext() error {
	name, overrides := in.CLI.String("context"), in.OnCommandLine
	if name == "" && !in.CLI.IsSet("addr") {
		name, overrides = in.Contexts().Current(), in.CLI.IsSet
	}
	if in.Login != nil {
		return nil
	}
	if name == "" {
		return in.applyHostCluster()
	}
	var err error
	if in.Login, err = in.Contexts().Load(name); err != nil {
		return Invalidf(HintContexts, "%v", err)
	}
	for flag, value := range map[string]string{"addr": in.Login.Addr, "ca-file": in.Login.CAFile(), "token-file": in.Login.TokenFile(), "ssh-key": in.Login.SSHKey} {
		if !overrides(flag) && (value != "" || flag != "ssh-key") {
			err = errors.Join(err, in.CLI.Set(flag, value))
		}
	}
	return err
}

// applyHostCluster lets commands on a host find its servers, where nothing else names one.
func (in *Invocation) applyHostCluster() error {
	if in.Deps.HostCluster == nil || in.CLI.IsSet("addr") {
		return nil
	}
	servers, caFile := in.Deps.HostCluster()
	if len(servers) == 0 {
		return nil
	}
	return errors.Join(in.CLI.Set("addr", servers[0]), in.CLI.Set("ca-file", cmp.Or(in.CLI.String("ca-file"), caFile)))
}

// SaveFirstLogin saves a login and makes it the current one, unless the user has one already.
func (in *Invocation) SaveFirstLogin(addr, caFile string, person *joulev1.Person, secret string) bool {
	saved, listErr := in.Contexts().List()
	c, err := in.Contexts().New("default")
	if listErr != nil || err != nil || len(saved) > 0 {
		return false
	}
	c.Addr, c.Person, c.Role = addr, person.GetName(), render.RoleOf(person)
	return c.Save(caFile, secret) == nil && in.Contexts().Use(c.Name) == nil
}
