package dashboard

import (
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const overviewRows = 10 // of a table on an overview

func firstRows[Row any](rows []Row, n int) []Row { return rows[:min(len(rows), n)] }

// addMoneyURL returns where a customer pays, or "" if there is no such page or it would be refused.
func (v *visit) addMoneyURL(c *joulev1.CustomerSummary) string {
	if c.Status == "closed" || v.Is("auditor") {
		return ""
	}
	return call(v, v.api.GetPaymentLink, &joulev1.GetPaymentLinkRequest{Customer: v.Customer}).Url
}

func (v *visit) customerSummary() *joulev1.CustomerSummary {
	return only(v, call(v, v.api.ListCustomers, &joulev1.ListCustomersRequest{Customer: v.Customer}).Customers)
}

func (v *visit) alerts() *joulev1.ListAlertsResponse {
	return call(v, v.api.ListAlerts, &joulev1.ListAlertsRequest{Customer: v.Customer, Supplier: v.Supplier})
}

func customerPage(v *visit) page {
	summary := v.customerSummary()
	jobs := call(v, v.api.ListJobs, &joulev1.ListJobsRequest{Customer: v.Customer})
	jobs.More, jobs.Jobs = len(jobs.Jobs) > overviewRows, firstRows(jobs.Jobs, overviewRows)
	return page{template: "customer", Title: v.Customer, Section: "Overview", Live: true, data: data{
		"Summary": summary,
		"PayURL":  v.addMoneyURL(summary),
		"Alerts":  v.alerts().Alerts,
		"Chart":   v.chart(&joulev1.GetReportRequest{}, "job"),
		"Jobs":    jobs,
		"Money":   v.columns("job"),
		"Events":  firstRows(call(v, v.api.ListEvents, &joulev1.ListEventsRequest{Customer: v.Customer}).Events, overviewRows/2),
	}}
}

func jobsPage(v *visit) page {
	jobs, money := call(v, v.api.ListJobs, &joulev1.ListJobsRequest{Customer: v.Customer}), v.columns("job")
	listed := map[string]bool{}
	var budgets []*joulev1.Job
	for _, j := range jobs.Jobs {
		listed[j.Name] = true
		if j.BudgetNusd > 0 {
			budgets = append(budgets, j)
		}
	}
	others := slices.DeleteFunc(money.Month.Rows, func(row *joulev1.ReportRow) bool { return row.Others || listed[row.Job] })
	return page{template: "jobs", Title: "Jobs", Section: "Jobs", Live: true, data: data{
		"Summary": v.customerSummary(),
		"Jobs":    jobs, "Money": money, "Budgets": budgets, "Others": firstRows(others, rowsPerPage), "MoreOthers": len(others) > rowsPerPage,
	}}
}
