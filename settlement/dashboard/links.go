package dashboard

import (
	"fmt"
	"net/url"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

type link struct{ Label, URL string }

func customerURL(name string) string { return "/customers/" + url.PathEscape(name) }
func supplierURL(name string) string { return "/suppliers/" + url.PathEscape(name) }

func jobURL(customer, job string) string {
	return customerURL(customer) + "/job?name=" + url.QueryEscape(job)
}

func runURL(customer string, run *joulev1.Run) string {
	return customerURL(customer) + "/run?name=" + url.QueryEscape(run.Name) + "&id=" + url.QueryEscape(run.Id)
}

func hostURL(supplier, host string) string {
	return supplierURL(supplier) + "/hosts/" + url.PathEscape(host)
}

// targetURL returns the page of what an alert or a search hit is about. A target without a name
// or number stands for several, and leads to their list.
func targetURL(t *joulev1.Target) string {
	switch kind := t.GetKind(); {
	case t.GetNumber() != 0 && (kind == "lease" || kind == "fine" || kind == "order" || kind == "withdrawal" || kind == "invoice"):
		return fmt.Sprintf("/%ss/%d", kind, t.Number)
	case kind == "person":
		return "/orders?by=" + url.QueryEscape(t.Name)
	case kind == "job" && t.Name != "":
		return jobURL(t.Customer, t.Name)
	case kind == "host" && t.Name != "":
		return hostURL(t.Supplier, t.Name)
	case t.GetCustomer() != "":
		return customerURL(t.Customer) + customerLists[kind]
	case t.GetSupplier() != "":
		return supplierURL(t.Supplier) + supplierLists[kind]
	default:
		return "/" + operatorLists[kind]
	}
}

// The pages that list each kind of target.
var (
	customerLists = map[string]string{"job": "/jobs", "payment": "/bills", "money": "/bills"}
	supplierLists = map[string]string{"host": "/hosts", "stake": "/stake", "fine": "/stake", "payment": "/payouts", "withdrawal": "/payouts", "money": "/payouts"}
	operatorLists = map[string]string{"customer": "customers", "supplier": "suppliers", "stake": "suppliers", "host": "hosts", "fine": "orders", "order": "orders",
		"withdrawal": "money", "payment": "money", "money": "money", "capacity": "capacity", "servers": "servers"}
)

func (v *visit) customerNav(name string) []link {
	base := customerURL(name)
	links := []link{{"Overview", base}, {"Jobs", base + "/jobs"}}
	if !v.Is("auditor") { // who may not read commands and files
		links = append(links, link{"Runs", base + "/runs"}, link{"Volumes", base + "/volumes"})
	}
	return append(links, link{"Spend", base + "/report"}, link{"Bills", base + "/bills"}, link{"Market", base + "/market"})
}

func supplierNav(name string) []link {
	base := supplierURL(name)
	return []link{{"Overview", base}, {"Hosts", base + "/hosts"}, {"Market", base + "/market"}, {"Earnings", base + "/report"}, {"Stake", base + "/stake"}, {"Payouts", base + "/payouts"}}
}

// Nav returns the links of the header. The first is the visitor's home page.
func (v *visit) Nav() []link {
	switch v.Person.Role {
	case "customer":
		return v.customerNav(v.Person.Subject)
	case "supplier":
		return supplierNav(v.Person.Subject)
	case "cashier":
		return []link{{"Money", "/money"}, {"Market", "/market"}}
	}
	return []link{{"Overview", "/"}, {"Customers", "/customers"}, {"Suppliers", "/suppliers"}, {"Hosts", "/hosts"}, {"Money", "/money"},
		{"Approvals", "/orders"}, {"Market", "/market"}, {"Capacity", "/capacity"}, {"Servers", "/servers"}, {"Search", "/search"}}
}

// PartyNav returns a customer's or supplier's own links, for an operator who looks at their pages.
func (v *visit) PartyNav() []link {
	switch {
	case !v.Is("operator", "auditor"):
	case v.Customer != "":
		return v.customerNav(v.Customer)
	case v.Supplier != "":
		return supplierNav(v.Supplier)
	}
	return nil
}

// Here returns the page's own address, with the given pairs of name and value set in its query.
func (v *visit) Here(pairs ...any) string {
	u, query := *v.r.URL, v.r.URL.Query()
	for i := 0; i+1 < len(pairs); i += 2 {
		query.Set(fmt.Sprint(pairs[i]), fmt.Sprint(pairs[i+1]))
	}
	u.RawQuery = query.Encode()
	return u.RequestURI()
}
