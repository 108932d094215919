package daemon

import (
	"context"
	"embed"
	"html/template"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cashier/bank"
	"github.com/joulecloud/joule/settlement/cashier/evm"
)

// Anybody may pay for a customer, so the page has limits in place of a sign-in.
const (
	checkoutsPerCustomer = 20 // in a minute
	checkoutsPerMinute   = 1200
)

const (
	lookupTimeout = 5 * time.Second
	noUSD         = "No customer of this name pays in USD."
)

// pageLimits keep visitors from using up the calls that Stripe and the servers allow the cashier.
type pageLimits struct{ checkouts, lookups checkoutLimit }

var (
	//go:embed pay.html pay.css
	pageFiles    embed.FS
	pageTemplate = template.Must(template.ParseFS(pageFiles, "pay.html"))

	customerName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
)

// page is what pay.html shows.
type page struct {
	Customer, Amount, Problem string
	Card, Returned            bool
	Bank                      *bank.Config
	Code                      string
	Chain                     *evm.Config
	Wallet                    string
}

// public serves what the internet may reach.
func (d *Daemon) public() http.Handler {
	mux, limits := http.NewServeMux(), new(pageLimits)
	mux.Handle("GET /pay.css", http.FileServerFS(pageFiles))
	mux.HandleFunc("GET /pay", func(w http.ResponseWriter, r *http.Request) { d.servePage(w, r, limits) })
	if d.stripe != nil {
		mux.Handle("POST /stripe", d.stripe.Webhook(d.desks[d.stripe]))
	}
	return mux
}

// servePage shows the ways to pay. With an amount it leads on to Checkout.
func (d *Daemon) servePage(w http.ResponseWriter, r *http.Request, limits *pageLimits) {
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; frame-ancestors 'none'; base-uri 'none'")
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	query, status := r.URL.Query(), http.StatusOK
	p := page{Customer: query.Get("customer"), Amount: strings.TrimSpace(query.Get("amount")), Returned: query.Has("returned"),
		Card: d.stripe != nil, Bank: d.cfg.Bank, Code: bank.Code(query.Get("customer")), Chain: d.cfg.Chain}
	if d.chain != nil {
		p.Wallet = d.chain.Wallet()
	}
	switch {
	case !customerName.MatchString(p.Customer):
		status, p = http.StatusBadRequest, page{Problem: "This link names no customer. Use “Add money” in your dashboard."}
	case p.Card && p.Amount != "":
		var next string
		next, status, p.Problem = d.checkout(r.Context(), &p, &limits.checkouts)
		if next != "" {
			http.Redirect(w, r, next, status)
			return
		}
	case (p.Card || p.Bank != nil) && !p.Returned && limits.lookups.allow(p.Customer):
		// Nobody should wire dollars that can't be booked or used. Without an answer the page shows all ways.
		ctx, cancel := context.WithTimeout(r.Context(), lookupTimeout)
		defer cancel()
		if takesUSD, err := d.books.TakesUSD(ctx, p.Customer); err == nil && !takesUSD {
			p.Card, p.Bank, p.Problem = false, nil, noUSD
		}
	}
	w.WriteHeader(status)
	_ = pageTemplate.Execute(w, p)
}

// checkout returns the address of a new session, or what to tell the visitor.
func (d *Daemon) checkout(ctx context.Context, p *page, limit *checkoutLimit) (next string, status int, problem string) {
	cents, err := d.stripe.Cents(p.Amount)
	if err != nil {
		return "", http.StatusBadRequest, err.Error()
	}
	if !limit.allow(p.Customer) {
		return "", http.StatusTooManyRequests, "Too many payments were started. Try again in a minute."
	}
	takesUSD, err := d.books.TakesUSD(ctx, p.Customer)
	if err == nil && !takesUSD {
		p.Card, p.Bank = false, nil
		return "", http.StatusNotFound, noUSD
	}
	if err == nil {
		back := d.cfg.URL + "/pay?customer=" + p.Customer
		next, err = d.stripe.Checkout(ctx, &d.books, p.Customer, cents, back+"&returned", back)
	}
	if err != nil {
		d.cashier.Log.Error("no Checkout session", "customer", p.Customer, "error", err)
		return "", http.StatusBadGateway, "Card payments are unavailable right now. Nothing was charged; try again later."
	}
	return next, http.StatusSeeOther, ""
}

// checkoutLimit counts the sessions of the present minute.
type checkoutLimit struct {
	mu         sync.Mutex
	since      time.Time
	all        int
	byCustomer map[string]int
}

func (l *checkoutLimit) allow(customer string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.since) > time.Minute {
		l.since, l.all, l.byCustomer = time.Now(), 0, map[string]int{}
	}
	if l.all == checkoutsPerMinute || l.byCustomer[customer] == checkoutsPerCustomer {
		return false
	}
	l.all++
	l.byCustomer[customer]++
	return true
}
