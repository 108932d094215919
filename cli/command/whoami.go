package command

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) whoami() *cli.Command {
	return b.command(leaf{
		name: "whoami", usage: "show your name and role, and the cluster that commands go to",
		run: func(in *invocation) error {
			me, err := call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
			if err != nil {
				return err
			}
			return in.done(me, 0, "%s (%s) at %s", me.GetPerson().GetName(), roleOf(me.Person), in.c.String("addr"))
		},
	})
}

func (b *builder) version() *cli.Command {
	return b.command(leaf{
		name: "version", usage: "show this program's version",
		run: func(in *invocation) error {
			platform := runtime.GOOS + "/" + runtime.GOARCH
			return in.value(map[string]string{"version": in.deps.Version, "platform": platform}, func(w io.Writer) error {
				_, err := fmt.Fprintln(w, "joule version", in.deps.Version)
				return err
			})
		},
	})
}

// ownParty returns the role ("customer" or "supplier") and the name of the party that the token
// belongs to. Both are "" for any other token.
func (in *invocation) ownParty() (role, name string, err error) {
	if err := in.applyContext(); err != nil || in.c.String("token-file") == "" {
		return "", "", err
	}
	me, err := call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
	if err != nil || me.GetPerson().GetSubject() == "" {
		return "", "", err
	}
	return me.Person.Role, me.Person.Subject, nil
}

// implyParty supplies a leaf's first argument from the token, if the leaf allows that and the
// argument is left out.
func (in *invocation) implyParty() error {
	if !in.leaf.ownParty {
		return nil
	}
	required := slices.DeleteFunc(slices.Clone(in.leaf.args), func(name string) bool { return strings.HasPrefix(name, "[") })
	// In `joule pay 50`, the only argument is the optional amount.
	amountFirst := len(in.args) == 1 && len(in.leaf.args) > len(required) && strings.Trim(in.args[0], "0123456789._") == ""
	if len(in.args) != len(required)-1 && !amountFirst {
		return nil
	}
	role, name, err := in.ownParty()
	if err != nil {
		return err
	}
	switch wanted := strings.ToLower(in.leaf.args[0]); {
	case name == "" || amountFirst && name == in.args[0]:
	case wanted == role:
		in.args = slices.Insert(in.args, 0, name)
	case wanted == "account":
		in.args = slices.Insert(in.args, 0, role+"/"+name)
	}
	return nil
}
