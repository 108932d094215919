package dashboard_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// getOnceSealed is get for a page that may have receipts. A server seals its journal in the background, with
// pauses, and refuses receipts until it has caught up. That can take a busy machine longer than a query waits.
func (b browser) getOnceSealed(path string) answer {
	b.Helper()
	var a answer
	testkit.Eventually(b.T, time.Minute, "the receipts of "+path, func() error {
		a = b.get(path)
		if a.StatusCode == http.StatusServiceUnavailable && strings.Contains(a.text, "has no receipts now") {
			return errors.New(a.text)
		}
		return nil
	})
	return a
}

func TestReceiptDownloads(t *testing.T) {
	s := newSite(t, withHistory)
	api := must(client.DialReceipts(s.url, s.caFile))
	state, err := api.GetLog(t.Context(), &joulev1.GetLogRequest{})
	for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
		state, err = api.GetLog(t.Context(), &joulev1.GetLogRequest{})
	}
	policy := must(receipt.ParsePolicy([]byte(must(state, err).Policy)))
	verify := func(b browser, path string) *receipt.Verified {
		file := b.getOnceSealed(path)
		return must(receipt.Verify([]byte(file.has(http.StatusOK, "joule receipt v1").text), policy))
	}

	month := time.Now().UTC().AddDate(0, 0, -2).Format("2006-01")
	customer, supplier := s.signIn("customer", "acme"), s.signIn("supplier", "home-lab")
	customer.get("/customers/acme/bills/"+month).has(http.StatusOK, `href="/customers/acme/receipts/`+month)
	supplier.get("/suppliers/home-lab/report?month="+month).has(http.StatusOK, `href="/suppliers/home-lab/receipts/`+month)
	for path, b := range map[string]browser{"/customers/acme/receipts/": customer, "/suppliers/home-lab/receipts/": supplier} {
		if v := verify(b, path+month); v.Coverage.Statements == 0 {
			t.Errorf("%s: got %+v", path, v.Coverage)
		}
	}
	customer.get("/leases/1").has(http.StatusOK, `href="/leases/1/receipt"`)
	if v := verify(customer, "/leases/1/receipt"); v.Documents[0].Lease.HostSigned != receipt.SignedAll {
		t.Errorf("got %+v", v.Documents[0].Lease)
	}
	customer.getOnceSealed("/leases/5/receipt").has(http.StatusNotFound, "L5 has no receipt") // it is orbit's
	customer.get("/customers/orbit/receipts/"+month).has(http.StatusForbidden, "")
	customer.get("/customers/acme/receipts/soon").has(http.StatusBadRequest, "want a month")
	supplier.get("/customers/acme/receipts/"+month).has(http.StatusBadRequest, "")
}
