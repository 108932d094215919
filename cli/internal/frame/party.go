package frame

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// CustomerFlag is --customer.
func CustomerFlag() cli.Flag {
	return &cli.StringFlag{Name: "customer", Usage: "the customer's `NAME`; only operators need to give it"}
}

// OwnParty returns the role ("customer" or "supplier") and the name of the party that the token
// belongs to. Both are "" for any other token.
func (in *Invocation) OwnParty() (role, name string, err error) {
	if err := in.applyContext(); err != nil || in.CLI.String("token-file") == "" {
		return "", "", err
	}
	me, err := Call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
	if err != nil || me.GetPerson().GetSubject() == "" {
		return "", "", err
	}
	return me.Person.Role, me.Person.Subject, nil
}

// implyParty supplies a leaf's first argument from the token, if the leaf allows that and the
// argument is left out.
func (in *Invocation) implyParty() error {
	if !in.Leaf.OwnParty {
		return nil
	}
	required := slices.DeleteFunc(slices.Clone(in.Leaf.Args), func(name string) bool { return strings.HasPrefix(name, "[") })
	// In `joule pay 50`, the only argument is the optional amount.
	amountFirst := len(in.Args) == 1 && len(in.Leaf.Args) > len(required) && strings.Trim(in.Args[0], "0123456789._") == ""
	if len(in.Args) != len(required)-1 && !amountFirst {
		return nil
	}
	role, name, err := in.OwnParty()
	if err != nil {
		return err
	}
	switch wanted := strings.ToLower(in.Leaf.Args[0]); {
	case name == "" || amountFirst && name == in.Args[0]:
	case wanted == role:
		in.Args = slices.Insert(in.Args, 0, name)
	case wanted == "account":
		in.Args = slices.Insert(in.Args, 0, role+"/"+name)
	}
	return nil
}
