package admission

import (
	"errors"
	"fmt"

	"github.com/joulecloud/joule/settlement/money"
)

// ExplainUnusable adds to a refusal for lack of funds that the customer has money which doesn't count:
// its leases are paid in one currency only. other is its balance in the other one. Any other error
// is returned as it is.
func ExplainUnusable(err error, paysInJoule bool, other int64) error {
	refusal, ok := errors.AsType[*Refusal](err)
	if !ok || !refusal.Funds || other <= 0 {
		return err
	}
	paysIn, unusable := "USD", money.Format(money.Joule, other)
	if paysInJoule {
		paysIn, unusable = "JOULE", money.Format(money.USD, other)
	}
	explained := *refusal
	explained.Why = fmt.Sprintf("your account pays in %s, so your %s can't pay for tasks. Counting only %s, %s", paysIn, unusable, paysIn, refusal.Why)
	return &explained
}
