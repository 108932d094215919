package server_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// A customer's token reads nothing of others: not by the name of a system account that it shares,
// nor by another's namespace.
func TestCustomerCalledTreasury(t *testing.T) {
	f := start(t)
	for _, name := range []string{"treasury", "neighbour"} {
		_, err := f.api.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: name, Name: name, Namespace: name})
		f.ok(err)
	}
	secret, token, err := access.New("own", access.Customer, "treasury")
	f.ok(err)
	f.ok(access.Append(filepath.Join(f.dir, "tokens.hcl"), token))
	f.withTokens()
	own, err := client.Dial(f.url, "", client.WithToken(secret))
	f.ok(err)
	r, err := own.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{})
	if f.ok(err); len(r.Accounts) == 0 {
		t.Error("it sees no account")
	}
	for _, a := range r.Accounts {
		if !strings.HasSuffix(a.Name, "/treasury") {
			t.Errorf("it sees the account %s", a.Name)
		}
	}
	if c, _ := own.GetCustomer(t.Context(), &joulev1.GetCustomerRequest{Namespace: "neighbour"}); c.GetName() == "neighbour" {
		t.Errorf("it sees %v", c)
	}
}
