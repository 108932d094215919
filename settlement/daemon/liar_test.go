package daemon

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/node"
)

// Rule O3: the leader of three servers writes a correction, a payout and a mint into the log,
// past its own API. The other servers refuse them, and the audit of their journals says so.
func TestLyingLeader(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newServers(t, 3, 3)
	nodes := make([]*node.Node, 3)
	for i := range nodes {
		s.cfgs[i].opened = func(n *node.Node) { nodes[i] = n }
	}
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	leader := s.leader()
	liar, others := nodes[leader], slices.Delete([]int{0, 1, 2}, leader, leader+1)
	write := func(key string, cmd ledger.Command, want ledger.Code) uint64 {
		t.Helper()
		res, err := liar.Submit(t.Context(), ledger.Envelope{Key: key, Command: cmd})
		if err != nil || res.Code != want {
			t.Fatalf("%s: got %+v, %v, want %v", key, res, err, want)
		}
		return res.ID
	}
	for i, cmd := range []ledger.Command{&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, &ledger.CreateCustomer{Name: "thief", Namespace: "thief", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 500e9, Ref: "pay"}, ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, ""),
		ledgertest.Grant("eve", ledger.RoleCashier, ""), &ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Above: 100e9, Signed: true}}} {
		write(fmt.Sprint("setup-", i), cmd, ledger.CodeOK)
	}
	deposit := liar.Status().Entries
	var cluster ledger.ClusterID
	if err := liar.ReadHere(func(l *ledger.Ledger) { cluster = l.Controls().Cluster }); err != nil {
		t.Fatal(err)
	}

	honest := ledgertest.Signed(cluster, liar.Now(), "mint", "ann", &ledger.Mint{Amount: 7e9, Ref: "agreed"})
	approval := &ledger.Approve{Order: ledger.OrderID(write("mint", honest, ledger.CodeWaiting)), Hash: ledger.CommandHash(honest.Command)}
	write("yes", ledgertest.Signed(cluster, liar.Now(), "yes", "bob", approval), ledger.CodeOK)

	lies := []ledger.Command{
		&ledger.CorrectDeposit{Entry: deposit, Customer: "acme", Currency: ledger.USD, Deposited: 500e9, To: "thief", Operator: "ann", Why: "mine"},
		&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1e9, Ref: "below the amount"},
		&ledger.Mint{Amount: 1e18, Ref: "agreed"},
	}
	for i, lie := range lies {
		write(fmt.Sprint("bare-", i), lie, ledger.CodeSignature)
		write(fmt.Sprint("named-", i), &ledger.Order{By: "ann", Role: ledger.RoleOperator, Command: lie}, ledger.CodeSignature)
		write(fmt.Sprint("copied-", i), &ledger.Order{By: "ann", Role: ledger.RoleOperator, Command: lie, Signature: honest.Signature}, ledger.CodeSignature)
	}

	// A token holds, and ends, on the followers with the very next request.
	asEve := func(i int) error {
		api, err := client.Dial("http://"+s.cfgs[i].Listen, "", client.WithToken(ledgertest.Token("eve")))
		if err == nil {
			_, err = api.GetStatus(t.Context(), &joulev1.GetStatusRequest{})
		}
		return err
	}
	if err := errors.Join(asEve(others[0]), asEve(others[1])); err != nil {
		t.Error(err)
	}
	write("revoke", ledgertest.Signed(cluster, liar.Now(), "revoke", "ann", &ledger.RevokeAccess{Name: "eve"}), ledger.CodeOK)
	for _, i := range others {
		if err := asEve(i); err == nil || !strings.Contains(err.Error(), "revoked") {
			t.Errorf("a revoked token on s%d: got %v", i+1, err)
		}
	}

	for _, i := range others {
		s.mustStop(i)
		r, err := audit.Run(t.Context(), filepath.Join(s.cfgs[i].DataDir, "journal"))
		if err != nil || !r.OK() || len(r.Forgeries) != 9 || len(r.Signers) != 2 {
			t.Fatalf("audit of s%d: got %+v, %v", i+1, r, err)
		}
		var got []string
		for _, a := range r.Accounts {
			if a.Balance > 0 {
				got = append(got, fmt.Sprint(a.Name, " ", a.Balance/1e9))
			}
		}
		for _, signer := range r.Signers {
			got = append(got, fmt.Sprint(signer.Name, " signed ", signer.Orders, " and approved ", signer.Approvals))
		}
		for k := range lies {
			got = append(got, strings.Fields(r.Forgeries[3*k].Text)[0])
		}
		if want := "treasury 7, customer/acme 500, ann signed 2 and approved 0, bob signed 0 and approved 1, move, book, mint"; strings.Join(got, ", ") != want {
			t.Errorf("audit of s%d: got %q, want %s", i+1, got, want)
		}
	}
}
