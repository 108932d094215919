package server

import (
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/textfile"
)

// checkPasted checks the references, destinations and namespaces of a command. With an
// invisible character, a payment would be booked twice or sent nowhere. The ledger can't
// check this itself: Unicode's tables differ between versions, and it must replay old commands.
func checkPasted(cmd ledger.Command) error {
	field, value := "ref", ""
	switch c := cmd.(type) {
	case *ledger.BookOnce:
		return checkPasted(c.Command)
	case *ledger.CreateCustomer:
		field, value = "namespace", c.Namespace
	case *ledger.RequestWithdrawal:
		field, value = "to", c.To
	case *ledger.SetPayoutAddress:
		field, value = "to", c.To
	case *ledger.StartPayout:
		field, value = "to", c.To
	case *ledger.AddReceiver:
		field, value = "address", c.Address
	case *ledger.Deposit:
		value = c.Ref
	case *ledger.SupplierDeposit:
		value = c.Ref
	case *ledger.ReversePayment:
		value = c.Ref
	case *ledger.RestrictPayouts:
		value = c.Ref
	case *ledger.Mint:
		value = c.Ref
	case *ledger.Withdraw:
		value = c.Ref
	case *ledger.ConfirmWithdrawal:
		value = c.Ref
	case *ledger.ConfirmBatch:
		value = c.Ref
	case *ledger.Bond:
		value = c.Ref
	case *ledger.BuyStake:
		value = c.Ref
	}
	if err := textfile.CheckPasted(field, value); err != nil {
		return invalid("%v", err)
	}
	return nil
}
