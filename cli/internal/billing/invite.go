package billing

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func inviteCustomerCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "invite", Usage: "print a text with which a customer logs in; create the customer if it is new", Args: []string{"CUSTOMER"}, Run: inviteCustomer,
		Description: "The text works once, and until then it is as secret as a token. `joule access revoke` cancels it. Example: joule customer invite acme",
		Exists:      "to invite another person of this customer, give --login NAME; `joule access rotate NAME` replaces a lost token",
		Flags: []cli.Flag{
			frame.TextFlag("login", "the person's `NAME` in the audit log (default: the customer's name)"),
			frame.TextFlag("deposit", "also record a payment of this `AMOUNT` of USD, which you have received; needs --ref"),
			frame.TextFlag("ref", "unique external `REFERENCE` of that payment"),
		},
	})
}

func inviteCustomer(in *frame.Invocation) error {
	customer := in.Arg(0)
	payment, err := firstPayment(in, customer)
	if err != nil {
		return err
	}
	credentials, secret, err := in.Credentials()
	if err != nil {
		return err
	}
	_, err = frame.Call(in, frame.Client.ListCustomers, &joulev1.ListCustomersRequest{Customer: customer})
	if frame.ExitCode(err) == frame.ExitNotFound {
		err = createInvited(in, customer)
	}
	if err != nil {
		return err
	}
	if err := recordPayment(in, payment); err != nil {
		return err
	}
	made := access.Invitation{Server: in.CLI.String("addr"), Token: secret}
	made.CA, err = in.TrustedPEM()
	if err != nil {
		return err
	}

	person := cmp.Or(in.CLI.String("login"), customer)
	_, err = frame.Call(in, frame.Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.Deps.NewKey(), Name: person, Role: "customer", Subject: customer, Credentials: credentials})
	if frame.ExitCode(err) == frame.ExitWaiting {
		in.Hint("the text works once this is approved: %v", err)
	} else if err != nil {
		return err
	}
	in.Hint("send this to %s, who runs `joule login TEXT`. It names the server %s; --addr names another", customer, made.Server)
	return in.Value(map[string]string{"invitation": made.String(), "customer": customer, "login": person}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, made)
		return err
	})
}

// firstPayment returns the deposit that --deposit and --ref describe, or nil.
func firstPayment(in *frame.Invocation, customer string) (*joulev1.DepositRequest, error) {
	if !in.CLI.IsSet("deposit") && !in.CLI.IsSet("ref") {
		return nil, nil
	}
	text, err := in.Required("deposit")
	if err != nil {
		return nil, err
	}
	amount, err := money.ParsePositive(money.USD, "--deposit", text)
	if err != nil {
		return nil, err
	}
	ref, err := in.Required("ref")
	return &joulev1.DepositRequest{Key: in.Deps.NewKey(), Customer: customer, Currency: joulev1.Currency_CURRENCY_USD, Amount: amount, Ref: ref}, err
}

// recordPayment records a deposit, which may be nil. One that waits for approval doesn't hold up the invitation.
func recordPayment(in *frame.Invocation, payment *joulev1.DepositRequest) error {
	if payment == nil {
		return nil
	}
	resp, err := frame.Call(in, frame.Client.Deposit, payment)
	if frame.ExitCode(err) == frame.ExitWaiting {
		in.Hint("the deposit is recorded once it is approved: %v", err)
		return nil
	}
	if err != nil {
		return err
	}
	in.Hint("deposited %s: balance %s", render.Amount(render.USD, payment.Amount), render.Amount(render.USD, resp.GetBalance()))
	return nil
}

func createInvited(in *frame.Invocation, name string) error {
	resp, err := frame.Call(in, frame.Client.CreateCustomer, &joulev1.CreateCustomerRequest{Key: in.Deps.NewKey(), Name: name, Namespace: name})
	if err != nil {
		return err
	}
	if in.CLI.IsSet("deposit") {
		in.Hint("created the customer %s", name)
	} else {
		in.Hint("created the customer %s, without money", name)
	}
	hintNamespace(in, name, resp)
	return nil
}

// hintNamespace says what is left to do if the servers couldn't set a new customer up in Nomad.
func hintNamespace(in *frame.Invocation, namespace string, resp *joulev1.CreateCustomerResponse) {
	if resp.NomadError != "" {
		in.Hint("the Nomad namespace %s isn't set up: %s. See docs/guides/operator/nomad.md", namespace, resp.NomadError)
	}
}
