package dashboard

import (
	"net/http"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// home is the operators' overview. Other visitors are sent to their own.
func home(v *visit) page {
	if own := v.Nav()[0].URL; own != "/" {
		return page{instead: http.RedirectHandler(own, http.StatusSeeOther)}
	}
	alerts, critical := v.alerts(), 0
	for _, a := range alerts.Alerts {
		if a.Severity == joulev1.Severity_SEVERITY_CRITICAL {
			critical++
		}
	}
	return page{template: "operator", Title: "Overview", Section: "Overview", Live: true, data: data{
		"Alerts": alerts.Alerts, "Summary": alerts.Summary, "Wrong": critical, "Waiting": len(alerts.Alerts) - critical,
		"Chart":     v.chart(&joulev1.GetReportRequest{}, ""),
		"Suppliers": call(v, v.api.ListSuppliers, &joulev1.ListSuppliersRequest{PageSize: overviewRows}),
		"Money":     v.columns("supplier"),
	}}
}

func customersPage(v *visit) page {
	return page{template: "customers", Title: "Customers", Section: "Customers", Live: true, data: data{
		"Customers": call(v, v.api.ListCustomers, &joulev1.ListCustomersRequest{PageSize: rowsPerPage, AfterId: number[uint32](v, "after")}),
		"Money":     v.columns("customer"),
	}}
}

func suppliersPage(v *visit) page {
	return page{template: "suppliers", Title: "Suppliers", Section: "Suppliers", Live: true, data: data{
		"Suppliers": call(v, v.api.ListSuppliers, &joulev1.ListSuppliersRequest{PageSize: rowsPerPage, AfterId: number[uint32](v, "after")}),
		"Money":     v.columns("supplier"),
	}}
}

func moneyPage(v *visit) page {
	month, _ := attempt(v, v.api.GetReport, &joulev1.GetReportRequest{FirstDay: v.Now.Format(monthLayout) + "-01"})
	payments, _ := attempt(v, v.api.ListPayments, &joulev1.ListPaymentsRequest{})
	return page{template: "money", Title: "Money", Section: "Money", Live: true, data: data{
		"Month": month.GetTotal(), "Payments": payments,
		"Rates":   call(v, v.api.ListRates, &joulev1.ListRatesRequest{PageSize: 1}).State,
		"Chart":   v.chart(&joulev1.GetReportRequest{}, ""),
		"Waiting": call(v, v.api.ListWithdrawals, &joulev1.ListWithdrawalsRequest{OpenOnly: true, PageSize: rowsPerPage, AfterId: number[uint32](v, "after")}),
	}}
}

func capacityPage(v *visit) page {
	capacity, waiting := call(v, v.api.GetCapacity, &joulev1.GetCapacityRequest{}), 0
	for _, work := range capacity.Unplaced {
		waiting += int(work.Count)
	}
	runs := 0
	for _, use := range capacity.Customers {
		runs += int(use.WaitingRuns)
	}
	tasks := max(waiting-runs, 0) // Nomad counts the runs that wait for their turn too
	return page{template: "capacity", Title: "Capacity", Section: "Capacity", Live: true, data: data{"Capacity": capacity, "Tasks": tasks, "Runs": runs}}
}

func serversPage(v *visit) page {
	peers, healthy := call(v, v.operator.ListPeers, &joulev1.ListPeersRequest{}), 0
	for _, p := range peers.Peers {
		if p.Healthy {
			healthy++
		}
	}
	var alerts []*joulev1.Alert
	for _, a := range v.alerts().Alerts {
		if a.Target.GetKind() == "servers" {
			alerts = append(alerts, a)
		}
	}
	return page{template: "servers", Title: "Servers", Section: "Servers", Live: true, data: data{
		"Peers": peers.Peers, "Healthy": healthy, "Alerts": alerts, "Status": call(v, v.api.GetStatus, &joulev1.GetStatusRequest{}),
	}}
}

func searchPage(v *visit) page {
	var found *joulev1.SearchResponse
	if text := v.Field("q"); text != "" {
		found = call(v, v.api.Search, &joulev1.SearchRequest{Text: text})
	}
	return page{template: "search", Title: "Search", Section: "Search", data: data{"Found": found}}
}
