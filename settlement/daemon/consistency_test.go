package daemon

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// A server without a leader answers stale reads, says how stale it is, and
// refuses the others; the answers name who answered and where the leader is.
func TestConsistencyOfReads(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newServers(t, 3, 3)
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	s.supplier(0, "lab")
	s.sees(1, "lab")
	leader := s.leader()
	follower := (leader + 1) % 3
	read := func(consistency string) (int, http.Header) {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.cfgs[follower].Listen+"/joule.v1.SettlementService/ListAccounts", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Joule-Consistency", consistency)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode, resp.Header
	}
	for _, c := range []string{"", "stale", "default", "consistent"} {
		s.eventually("read "+c, func() error {
			code, h := read(c)
			if code != http.StatusOK || h.Get("Joule-Server") != s.cfgs[follower].Name || h.Get("Joule-Applied-Index") == "" || h.Get("Joule-Stale-Ms") == "" {
				t.Errorf("read %q: got %d, %v", c, code, h)
			}
			return nil
		})
	}
	s.eventually("learn the leader's address", func() error {
		if _, h := read("stale"); h.Get("Joule-Leader") != "http://"+s.cfgs[leader].Listen {
			return context.DeadlineExceeded
		}
		return nil
	})
	if code, _ := read("fresh"); code != http.StatusBadRequest {
		t.Errorf("an unknown consistency: got %d, want %d", code, http.StatusBadRequest)
	}
	api, err := client.Dial("http://"+s.cfgs[follower].Listen, "", client.WithConsistency("stale"))
	if err == nil {
		_, err = api.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: "c", Name: "acme", Namespace: "acme"})
	}
	if err != nil {
		t.Fatal(err)
	}
	for i := range int64(5) {
		r, err := api.Deposit(t.Context(), &joulev1.DepositRequest{Key: fmt.Sprint(i), Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 10, Ref: fmt.Sprint(i)})
		if err != nil || r.Balance != 10*(i+1) {
			t.Errorf("a command's answer is never stale: got %v, %v, want a balance of %d", r, err, 10*(i+1))
		}
	}
	s.mustStop(leader)
	s.mustStop((leader + 2) % 3)
	if code, h := read("stale"); code != http.StatusOK || h.Get("Joule-Stale-Ms") == "" {
		t.Errorf("stale read without a leader: got %d, %v", code, h)
	}
	if _, err = api.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{}); err != nil {
		t.Errorf("the client's stale read without a leader: %v", err)
	}
	// It takes a while to notice that nobody is there.
	deadline := time.Now().Add(limit)
	for code, _ := read("consistent"); code != http.StatusServiceUnavailable; code, _ = read("consistent") {
		if time.Now().After(deadline) {
			t.Fatalf("consistent read without a leader: got %d, want %d", code, http.StatusServiceUnavailable)
		}
	}
}
