package command

import (
	"fmt"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

// customerTerms returns the commands about a customer's status and credit line.
func (b *builder) customerTerms() (commands []*cli.Command) {
	for _, l := range []leaf{{
		name: "show", usage: "show a customer's status, money and credit line", run: showCustomer,
		description: "Example: joule customer show acme",
	}, {
		name: "suspend", usage: "stop a customer's tasks, and refuse new ones and withdrawals", changing: true, run: suspendCustomer,
		description: "Example: joule customer suspend acme --why 'unpaid invoice' --yes",
		flags:       []cli.Flag{whyFlag(), yesFlag("really stop its tasks (required)")},
	}, {
		name: "resume", usage: "let a suspended or closed customer run tasks again", changing: true, run: resumeCustomer,
		description: "Example: joule customer resume acme",
	}, {
		name: "close", usage: "close a customer's account, and pay back what is left", changing: true, run: closeCustomer,
		description:  "Example: joule customer close acme --usd-to DE02120300000000202051 --why 'gave notice' --yes",
		insufficient: "`joule customer show CUSTOMER` shows what is still open",
		flags: []cli.Flag{&cli.StringFlag{Name: "usd-to", Usage: "`DESTINATION` of the USD that is left"},
			&cli.StringFlag{Name: "joule-to", Usage: "`DESTINATION` of the JOULE that is left"}, whyFlag(), yesFlag("really close it (required)")},
	}, {
		name: "credit", usage: "let a customer spend up to AMOUNT USD more than it has paid", args: []string{"AMOUNT"}, changing: true, run: setCreditLine,
		description: "What it has spent beyond a lowered line becomes its debt. Example: joule customer credit acme 500 --why 'contract 17' --yes",
		flags:       []cli.Flag{whyFlag(), yesFlag("really set it (required)")},
	}} {
		l.args, l.notFound = append([]string{"CUSTOMER"}, l.args...), "`joule customer list` lists the customers"
		commands = append(commands, b.command(l))
	}
	return commands
}

func showCustomer(in *invocation) error {
	resp, err := call(in, Client.ListCustomers, &joulev1.ListCustomersRequest{Customer: in.arg(0)})
	if err != nil {
		return err
	}
	if len(resp.GetCustomers()) != 1 {
		return failed(exitNotFound, "", "customer %q not found", in.arg(0))
	}
	c, credit := resp.Customers[0], ""
	if line := c.CreditLineNusd; line > 0 {
		credit = fmt.Sprintf("; it uses %s of a credit line of %s", amount(usd, max(0, line-c.Left)), amount(usd, line))
	}
	return in.done(c, c.PayIn, "%s is %s, with %s and %s left to spend%s%s", c.Name, c.Status, count(int(c.OpenLeases), "open lease"),
		amount(c.PayIn, c.Left), credit, debtSuffix(c.Name, c.DebtNusd))
}

func suspendCustomer(in *invocation) error {
	why, err := in.sure("suspending %s", in.arg(0))
	if err != nil {
		return err
	}
	resp, err := call(in, Client.SuspendCustomer, &joulev1.SuspendCustomerRequest{Key: in.idempotencyKey(), Customer: in.arg(0), Why: why})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "%s is suspended; %s to stop", in.arg(0), count(int(resp.GetOpenLeases()), "task"))
}

func resumeCustomer(in *invocation) error {
	resp, err := call(in, Client.ResumeCustomer, &joulev1.ResumeCustomerRequest{Key: in.idempotencyKey(), Customer: in.arg(0)})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "%s is active", in.arg(0))
}

func closeCustomer(in *invocation) error {
	why, err := in.sure("closing %s", in.arg(0))
	if err != nil {
		return err
	}
	resp, err := call(in, Client.CloseCustomer, &joulev1.CloseCustomerRequest{Key: in.idempotencyKey(), Customer: in.arg(0), Why: why,
		UsdTo: in.c.String("usd-to"), JouleTo: in.c.String("joule-to")})
	if err != nil {
		return err
	}
	toDo := ""
	for _, w := range resp.GetWithdrawals() {
		toDo += fmt.Sprintf("; before you pay %s to %s by hand, claim withdrawal %d", amount(w.Currency, w.Amount), w.To, w.Id)
	}
	return in.done(resp, 0, "%s is closed%s", in.arg(0), toDo)
}

func setCreditLine(in *invocation) error {
	limit, err := money.Parse(money.USD, "AMOUNT", in.arg(1))
	if err != nil {
		return err
	}
	why, err := in.sure("a credit line of %s", amount(usd, limit))
	if err != nil {
		return err
	}
	resp, err := call(in, Client.SetCreditLine, &joulev1.SetCreditLineRequest{Key: in.idempotencyKey(), Customer: in.arg(0), LimitNusd: limit, Why: why})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "%s has a credit line of %s, and with it a balance of %s%s", in.arg(0), amount(usd, limit),
		amount(usd, resp.GetBalanceNusd()), debtSuffix(in.arg(0), resp.GetDebtNusd()))
}
