package command

import (
	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func (b *builder) payoutAddress() *cli.Command {
	return group("address", "where payouts go",
		b.command(leaf{
			name: "set", usage: "remember where payouts go, and from which balance they are automatic", args: []string{"ADDRESS"}, changing: true,
			description: "IBANs and 0x addresses are checked. Example: joule withdraw address set 'DE89 3704 0044 0532 0130 00' --auto-from 1000",
			flags:       append(ownerFlags(), &cli.StringFlag{Name: "auto-from", Usage: "request a supplier's whole balance once it is this many `JOULE`; default: never"}),
			notFound:    hintAccounts, run: setPayoutAddress,
		}),
		b.command(leaf{name: "remove", usage: "forget the address, and end automatic payouts", changing: true, flags: ownerFlags(), notFound: hintAccounts, run: setPayoutAddress}),
		b.command(leaf{name: "show", usage: "show the remembered address", flags: ownerFlags(), notFound: hintAccounts, run: showPayoutAddress}))
}

// whoseFlags let an operator act for a party.
func whoseFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "customer", Usage: "for the customer with this `NAME`; default: the token's own"},
		&cli.StringFlag{Name: "supplier", Usage: "for the supplier with this `NAME`; default: the token's own"},
	}
}

func (in *invocation) whose() (customer, supplier string, _ error) {
	customer, err := in.filter("customer")
	if err != nil {
		return "", "", err
	}
	supplier, err = in.filter("supplier")
	if customer != "" && supplier != "" {
		err = invalid("", "--customer, --supplier: give at most one (got %q and %q)", short(customer), short(supplier))
	}
	return customer, supplier, err
}

func ownerFlags() []cli.Flag {
	return append(whoseFlags(), &cli.StringFlag{Name: "currency", Usage: "`CURRENCY` of the payouts; default: joule for a supplier, usd for a customer"})
}

// owner reads ownerFlags.
func (in *invocation) owner() (*joulev1.GetPayoutAddressRequest, error) {
	customer, supplier, err := in.whose()
	if err != nil {
		return nil, err
	}
	name, isSupplier := customer+supplier, supplier != ""
	if name == "" {
		me, err := call(in, Client.WhoAmI, &joulev1.WhoAmIRequest{})
		if err != nil {
			return nil, err
		}
		name, isSupplier = me.GetPerson().GetSubject(), me.GetPerson().GetRole() == "supplier"
		if name == "" {
			return nil, invalid("", "withdraw address: needs --customer or --supplier, since this token is neither's")
		}
	}
	of := &joulev1.GetPayoutAddressRequest{Party: joulev1.Party_PARTY_CUSTOMER, Name: name, Currency: usd}
	if isSupplier {
		of.Party, of.Currency = joulev1.Party_PARTY_SUPPLIER, joule
	}
	if in.c.IsSet("currency") {
		of.Currency, _, err = in.currencyFlag("currency")
	}
	return of, err
}

// setPayoutAddress forgets the address if the command has no argument.
func setPayoutAddress(in *invocation) error {
	of, err := in.owner()
	if err != nil {
		return err
	}
	req := &joulev1.SetPayoutAddressRequest{Party: of.Party, Name: of.Name, Currency: of.Currency, To: in.arg(0)}
	if in.c.IsSet("auto-from") {
		if req.AutoFromNj, err = money.ParsePositive(money.Joule, "--auto-from", in.c.String("auto-from")); err != nil {
			return err
		}
	}
	req.Key = in.idempotencyKey()
	address, err := call(in, Client.SetPayoutAddress, req)
	if err != nil {
		return err
	}
	return in.printAddress(address)
}

func showPayoutAddress(in *invocation) error {
	of, err := in.owner()
	if err != nil {
		return err
	}
	address, err := call(in, Client.GetPayoutAddress, of)
	if err != nil {
		return err
	}
	return in.printAddress(address)
}

func (in *invocation) printAddress(a *joulev1.PayoutAddress) error {
	if a.To == "" {
		return in.done(a, 0, "%s has no remembered address", a.Account)
	}
	checked, when := "not checked for typing errors", "on request"
	if a.CheckedAs != "" {
		checked = "checked as " + a.CheckedAs
	}
	if a.AutoFromNj > 0 {
		when = "automatically from " + amount(joule, a.AutoFromNj)
	}
	return in.done(a, 0, "payouts of %s go to %s (%s), %s", a.Account, a.To, checked, when)
}
