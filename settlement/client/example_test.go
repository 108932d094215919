package client_test

import (
	"context"
	"fmt"
	"log"
	"os"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/money"
)

func Example() {
	api, err := client.Dial("https://s1.example.com:7433", "joule-ca.pem", client.WithToken(os.Getenv("TOKEN")))
	if err != nil {
		log.Fatal(err)
	}
	amount, err := money.Parse(money.USD, "amount", "49.90")
	if err != nil {
		log.Fatal(err)
	}
	resp, err := api.Deposit(context.Background(), &joulev1.DepositRequest{
		Key:      "deposit-pay_123", // idempotency key
		Customer: "acme",
		Currency: joulev1.Currency_CURRENCY_USD,
		Amount:   amount,
		Ref:      "pay_123",
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("new balance:", money.Format(money.USD, resp.Balance))
}
