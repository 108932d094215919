// Package dashboard serves the web pages of a settlement server.
//
// It is a client of the API. Every call carries the visitor's session, so the API alone decides
// what a visitor may see and do. A page is a function that makes calls and names a template.
package dashboard

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// Config holds the dashboard's settings.
type Config struct {
	Closing <-chan struct{} // closing it ends all streams, so that the server can shut down
	SignUp  SignUp          // nil: visitors can't create accounts
	Apps    appcontrol.Apps // nil: an app's page is that of any job, and runs have no buttons
}

type dashboard struct {
	cfg      Config
	api      joulev1connect.SettlementServiceClient
	operator joulev1connect.OperatorServiceClient
	receipts joulev1connect.ReceiptServiceClient
	runsAPI  joulev1connect.RunServiceClient
	volumes  joulev1connect.VolumeServiceClient
	nomad    *http.Client
	streams  streams
	log      *slog.Logger
}

// route is a page, and the form that is posted to the same address.
type route struct {
	show func(*visit) page
	post func(*visit) // nil: it has no form
}

var routes = map[string]route{
	"/{$}":                  {show: home},
	"/customers":            {show: customersPage},
	"/suppliers":            {show: suppliersPage},
	"/hosts":                {show: hostsPage},
	"/money":                {show: moneyPage},
	"/capacity":             {show: capacityPage},
	"/market":               {show: marketPage},
	"/servers":              {show: serversPage},
	"/orders":               {show: ordersPage},
	"/orders/{number}":      {orderPage, decideOrder},
	"/withdrawals/{number}": {withdrawalPage, decideWithdrawal},
	"/search":               {show: searchPage},

	"/customers/{customer}":               {show: customerPage},
	"/customers/{customer}/jobs":          {show: jobsPage},
	"/customers/{customer}/job":           {jobPage, changeApp}, // its name may be "..", so that is in the query
	"/customers/{customer}/runs":          {show: runsPage},
	"/customers/{customer}/run":           {runPage, changeRun},
	"/customers/{customer}/volumes":       {show: volumesPage},
	"/customers/{customer}/report":        {show: reportPage},
	"/customers/{customer}/market":        {show: marketPage},
	"/customers/{customer}/bills":         {show: billsPage},
	"/customers/{customer}/bills/{month}": {show: billPage},

	"/suppliers/{supplier}":              {show: supplierPage},
	"/suppliers/{supplier}/hosts":        {show: hostsPage},
	"/suppliers/{supplier}/hosts/{host}": {show: hostPage},
	"/suppliers/{supplier}/report":       {show: reportPage},
	"/suppliers/{supplier}/market":       {show: marketPage},
	"/suppliers/{supplier}/stake":        {show: stakePage},
	"/suppliers/{supplier}/payouts":      {payoutsPage, changePayouts},

	"/customers/{customer}/receipts/{month}": {show: monthReceiptsPage},
	"/suppliers/{supplier}/receipts/{month}": {show: monthReceiptsPage},
	"/leases/{number}/receipt":               {show: leaseReceiptPage},

	"/report":            {show: reportPage},
	"/leases/{number}":   {leasePage, reportLease},
	"/invoices/{number}": {show: invoicePage},
	"/fines/{number}":    {finePage, contestFine},
	"/sessions":          {sessionsPage, endSessions},
}

// Handler serves the dashboard's pages, and passes all other requests to api.
func Handler(api http.Handler, cfg Config, log *slog.Logger) http.Handler {
	d := &dashboard{cfg: cfg, log: log}
	d.api, d.operator = newClients(api)
	d.receipts = newReceiptClient(api)
	d.runsAPI = joulev1connect.NewRunServiceClient(inProcess{api}, "http://localhost", connect.WithAcceptCompression("gzip", nil, nil))
	d.volumes = joulev1connect.NewVolumeServiceClient(inProcess{api}, "http://localhost", connect.WithAcceptCompression("gzip", nil, nil))
	d.nomad = &http.Client{Transport: toNomad{inProcess{api}}}
	mux := http.NewServeMux()
	mux.Handle("/", api)
	mux.Handle("GET /static/", protect(serveStatic))
	mux.Handle("GET "+signInPath, protect(d.showSignIn))
	mux.Handle("POST "+signInPath, protect(d.signIn))
	if cfg.SignUp != nil {
		mux.Handle("GET "+signUpPath, protect(d.showSignUp))
		mux.Handle("POST "+signUpPath, protect(d.signUp))
	}
	for path, rt := range routes {
		serve := protect(func(w http.ResponseWriter, r *http.Request) { d.serve(w, r, rt) })
		mux.Handle("GET "+path, serve)
		if rt.post != nil {
			mux.Handle("POST "+path, serve)
		}
	}
	return mux
}

const (
	contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
	formBytesMax = 64 << 10
)

// protect refuses forms that are too large or come from other sites, and tells browsers to run
// only the dashboard's own scripts and to keep no page.
func protect(next http.HandlerFunc) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		if r.Method == http.MethodPost {
			r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(visitTimeout))
		}
		err := r.ParseForm()
		if err == nil && !utf8.ValidString(fmt.Sprint(r.URL.Path, r.Form)) {
			err = errors.New("it isn't UTF-8")
		}
		if err != nil {
			http.Error(w, "The address or form can't be read: "+err.Error(), http.StatusBadRequest)
			return
		}
		next(w, r)
	}))
}
