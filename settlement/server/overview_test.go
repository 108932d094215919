package server_test

import (
	"net/http"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestOverviewsShowOnlyWhatIsTheCallers(t *testing.T) {
	f := start(t)
	f.world()
	f.openLease()
	_, err := f.api.CreateCustomer(t.Context(), &joulev1.CreateCustomerRequest{Key: "c2", Name: "globex", Namespace: "globex"})
	f.ok(err)
	_, err = f.api.CreateSupplier(t.Context(), &joulev1.CreateSupplierRequest{Key: "s2", Name: "other-lab"})
	f.ok(err)
	tokens := f.withTokens()
	ask := func(call string) (int, string) {
		words := strings.Fields(call) // who, procedure, request
		return f.post(goodRequest{name: words[1]}.procedure(), "application/json", words[2], tokens[words[0]])
	}
	for _, call := range []string{`c2 ListCustomers {"customer":"acme"}`, `c2 ListJobs {"customer":"acme"}`, `c2 GetJob {"customer":"acme","job":"job"}`,
		`c2 GetJob {"job":"job"}`, `c2 ListEvents {"customer":"acme"}`, `c2 ListAlerts {"customer":"acme"}`, `c2 ListAlerts {"supplier":"lab"}`,
		`s2 ListSuppliers {"supplier":"lab"}`, `s2 InspectHosts {"host":"h1"}`, `s2 ListAlerts {"customer":"acme"}`, `t1 ListAlerts {"customer":"acme"}`,
		`c2 GetTaskLog {"leaseId":1}`, `s1 GetTaskLog {"leaseId":1}`, `a1 GetTaskLog {"leaseId":1}`} {
		if status, answer := ask(call); status == http.StatusOK {
			t.Errorf("%s: got %s", call, answer)
		}
	}
	for _, call := range []string{"c2 ListCustomers", "c2 ListJobs", "c2 ListAlerts", "s2 ListSuppliers", "s2 InspectHosts", "s2 ListAlerts", "t1 ListAlerts"} {
		status, answer := ask(call + " {}")
		for _, foreign := range []string{"acme", `"lab"`, "h1", "s1"} {
			if status != http.StatusOK || strings.Contains(answer, foreign) {
				t.Errorf("%s: got %d %s", call, status, answer)
			}
		}
	}
}

func TestDebtorIsAlerted(t *testing.T) {
	f := start(t)
	f.world()
	f.indebt()
	r, err := f.api.ListAlerts(t.Context(), &joulev1.ListAlertsRequest{Customer: "debtor"})
	if f.ok(err); r.Alerts[0].Code != "debt" {
		t.Errorf("got %v", r)
	}
}
