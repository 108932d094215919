package frame

import (
	"cmp"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/contexts"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// CustomerFlag is --customer.
func CustomerFlag() cli.Flag {
	return &cli.StringFlag{Name: "customer", Usage: "the customer's `NAME`; only operators need to give it"}
}

// Customer returns the customer for whom a command acts, by the rule in docs/reference/cli.md: the one that
// --customer names, the only one that the token can see, or the owner of Namespace.
func (in *Invocation) Customer() (*joulev1.CustomerSummary, error) {
	resp, err := Call(in, Client.ListCustomers, &joulev1.ListCustomersRequest{Customer: in.CLI.String("customer"), PageSize: 2})
	if err != nil {
		return nil, err
	}
	if len(resp.Customers) == 1 {
		return resp.Customers[0], nil
	}
	namespace := in.Namespace()
	if namespace == "" {
		return nil, Invalidf(HintAccounts, "--customer: missing")
	}
	// The API can't search by namespace. Most namespaces have their customer's name, which saves reading the whole list.
	named, _ := Call(in, Client.ListCustomers, &joulev1.ListCustomersRequest{Customer: namespace})
	candidates := append(named.GetCustomers(), resp.Customers...)
	for len(candidates) > 0 {
		if i := slices.IndexFunc(candidates, func(c *joulev1.CustomerSummary) bool { return c.Namespace == namespace }); i >= 0 {
			return candidates[i], nil
		}
		if !resp.More {
			break
		}
		resp, err = Call(in, Client.ListCustomers, &joulev1.ListCustomersRequest{AfterId: candidates[len(candidates)-1].Id})
		if err != nil {
			return nil, err
		}
		candidates = resp.Customers
	}
	return nil, Invalidf(HintAccounts, "--customer: missing, and no customer has the namespace %q", Short(namespace))
}

// Namespace returns the Nomad namespace that the user has named, or "". If `joule env` has set Nomad's variables
// for another cluster than the named context's, their namespace may be another customer's here, and doesn't count.
func (in *Invocation) Namespace() string {
	_ = in.applyContext() // the command's first call reports a context that can't be loaded
	nomad := os.Getenv("NOMAD_ADDR")
	if in.CLI.String("context") != "" && nomad != in.CLI.String("addr") {
		logins, _ := in.Contexts().List() // unreadable logins can't be compared
		if slices.ContainsFunc(logins, func(login *contexts.Context) bool { return login.Addr == nomad }) {
			return in.CLI.String("namespace")
		}
	}
	return cmp.Or(in.CLI.String("namespace"), os.Getenv("NOMAD_NAMESPACE"))
}

// CustomerFilter is Customer's name for requests in which "" has the server search all that the token can see.
func (in *Invocation) CustomerFilter() string {
	if name := in.CLI.String("customer"); name != "" || in.Namespace() == "" {
		return name
	}
	c, _ := in.Customer() // a supplier's token has none, and the request itself reports other errors
	return c.GetName()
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

// implyParty supplies a leaf's first argument from the token or from Customer, if the leaf allows that
// and the argument is left out.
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
	wanted := strings.ToLower(in.Leaf.Args[0])
	// A name may be all digits, so a number is an amount only with a customer's own token.
	if wanted == "customer" && name == "" && !amountFirst {
		c, _ := in.Customer() // without one, the argument is reported as missing
		role, name = wanted, c.GetName()
	}
	switch {
	case name == "" || amountFirst && name == in.Args[0]:
	case wanted == role:
		in.Args = slices.Insert(in.Args, 0, name)
	case wanted == "account":
		in.Args = slices.Insert(in.Args, 0, role+"/"+name)
	}
	return nil
}
