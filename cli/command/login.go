package command

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintContexts = "`joule login` lists the contexts; `joule login URL --context NAME` saves one"

func (b *builder) login() *cli.Command {
	return b.command(leaf{
		name: "login", usage: "save a cluster's address, certificate and token, for all later commands", args: []string{"[URL]"},
		description: "It asks for the token unless --token-file is given. Without an address it lists the saved contexts, or makes that of --context the current one. " +
			"Example: joule login https://s1:7433 --ca-file joule-ca.pem --context prod",
		flags: []cli.Flag{&cli.BoolFlag{Name: "web", Usage: "print a link that signs a browser in to the dashboard, with the current login", DisableDefaultText: true}},
		run:   login,
	})
}

func (b *builder) logout() *cli.Command {
	return b.command(leaf{
		name: "logout", usage: "forget the current context, or that of --context",
		description: "The token stays valid: `joule access rotate` or `revoke` ends it.",
		run: func(in *invocation) error {
			name := cmp.Or(in.c.String("context"), in.contexts().Current())
			if err := in.contexts().Remove(name); err != nil {
				return failed(exitNotFound, hintContexts, "%v", err)
			}
			return listContexts(in)
		},
	})
}

func (in *invocation) contexts() contexts.Store { return contexts.Store(in.deps.ConfigDir) }

// onCommandLine reports whether a global flag was typed, rather than taken from its variable.
func (in *invocation) onCommandLine(flag string) bool {
	return in.c.IsSet(flag) && in.c.String(flag) != os.Getenv("JOULE_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_")))
}

// applyContext fills the global flags from a saved context, once. A named context overrides
// the variables. The current one applies only if nothing names a server, so its token never
// goes to another cluster.
func (in *invocation) applyContext() error {
	name, overrides := in.c.String("context"), in.onCommandLine
	if name == "" && !in.c.IsSet("addr") {
		name, overrides = in.contexts().Current(), in.c.IsSet
	}
	if in.login != nil {
		return nil
	}
	if name == "" {
		return in.applyHostCluster()
	}
	var err error
	if in.login, err = in.contexts().Load(name); err != nil {
		return invalid(hintContexts, "%v", err)
	}
	for flag, value := range map[string]string{"addr": in.login.Addr, "ca-file": in.login.CAFile(), "token-file": in.login.TokenFile(), "ssh-key": in.login.SSHKey} {
		if !overrides(flag) && (value != "" || flag != "ssh-key") {
			err = errors.Join(err, in.c.Set(flag, value))
		}
	}
	return err
}

// applyHostCluster lets commands on a host find its servers, where nothing else names one.
func (in *invocation) applyHostCluster() error {
	if in.deps.HostCluster == nil || in.c.IsSet("addr") {
		return nil
	}
	servers, caFile := in.deps.HostCluster()
	if len(servers) == 0 {
		return nil
	}
	return errors.Join(in.c.Set("addr", servers[0]), in.c.Set("ca-file", cmp.Or(in.c.String("ca-file"), caFile)))
}

// saveFirstLogin saves a login and makes it the current one, unless the user has one already.
func (in *invocation) saveFirstLogin(addr, caFile string, person *joulev1.Person, secret string) bool {
	saved, listErr := in.contexts().List()
	c, err := in.contexts().New("default")
	if listErr != nil || err != nil || len(saved) > 0 {
		return false
	}
	c.Addr, c.Person, c.Role = addr, person.GetName(), roleOf(person)
	return c.Save(caFile, secret) == nil && in.contexts().Use(c.Name) == nil
}

func login(in *invocation) error {
	if in.c.Bool("web") {
		return printSignInLink(in)
	}
	name := in.c.String("context")
	if in.arg(0) == "" && !in.onCommandLine("addr") {
		if name != "" {
			if err := in.contexts().Use(name); err != nil {
				return failed(exitNotFound, hintContexts, "%v", err)
			}
		}
		return listContexts(in)
	}
	var err error
	if in.login, err = in.contexts().New(cmp.Or(name, "default")); err != nil {
		return Invalid(err)
	}
	c := in.login
	c.Addr = cmp.Or(in.arg(0), in.c.String("addr"))
	if key := in.c.String("ssh-key"); key != "" {
		c.SSHKey, err = filepath.Abs(key)
	}
	if err := errors.Join(err, in.c.Set("addr", c.Addr)); err != nil {
		return err
	}
	me, err := in.whoAmI()
	if err != nil {
		return err
	}
	c.Person, c.Role, c.Cluster = me.GetPerson().GetName(), roleOf(me.Person), hex.EncodeToString(me.ClusterId)
	if err := c.Save(in.c.String("ca-file"), in.secret); err != nil {
		return err
	}
	if err := in.contexts().Use(c.Name); err != nil {
		return err
	}
	if os.Getenv("JOULE_ADDR") != "" {
		in.hint("JOULE_ADDR is set, and wins over the current context: unset it, or give --context")
	}
	return in.done(me, 0, "logged in to %s as %s (%s); the current context is %s", c.Addr, c.Person, c.Role, c.Name)
}

// whoAmI checks the caller's token with the server, and leaves it in in.secret. It asks for one
// if no file is given; an empty answer is right on the machine of a server without tokens.
func (in *invocation) whoAmI() (_ *joulev1.WhoAmIResponse, err error) {
	if in.secret, err = in.token(); err == nil && in.secret == "" && in.deps.AskSecret != nil {
		in.secret, err = in.askSecret("Token: ")
		in.secret = textfile.Trim(in.secret)
	}
	if err != nil {
		return nil, err
	}
	return call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
}

func listContexts(in *invocation) error {
	all, err := in.contexts().List()
	if err != nil {
		return err
	}
	if len(all) == 0 {
		in.hint("no context is saved: joule login URL --ca-file FILE")
	}
	current := in.contexts().Current()
	return in.value(map[string]any{"current": current, "contexts": all}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "CONTEXT"}, output.Column{Title: "ADDRESS"}, output.Column{Title: "NAME"}, output.Column{Title: "ROLE"})
		for _, c := range all {
			if c.Name == current {
				c.Name += " (current)"
			}
			t.Row(c.Name, c.Addr, c.Person, c.Role)
		}
		return t.Write(w)
	})
}

// runDev warns first if the commands that `joule dev` suggests would go to a real cluster.
func (b *builder) runDev(ctx context.Context, args []string) error {
	if name := contexts.Store(b.deps.ConfigDir).Current(); name != "" {
		_, _ = fmt.Fprintf(b.deps.Err, "joule: warning: commands go to the context %q; for this cluster: export JOULE_ADDR=%s\n", name, DefaultAddr)
	}
	return b.deps.RunDev(ctx, args)
}
